package harness

import (
	"bufio"
	"encoding/base64"
	"encoding/json"
	"errors"
	"fmt"
	"net"
	"net/http"
	"os"
	"os/exec"
	"regexp"
	"testing"
	"time"

	"golang.org/x/net/websocket"
)

// Browser controls a page in headless Chromium.
type Browser struct {
	t      *testing.T
	conn   *websocket.Conn
	lastID int
	Urls   []string // of all requests of the page
	login  func(url string) (name, password string)
}

// message is a message of the DevTools protocol.
type message struct {
	ID     int             `json:"id,omitempty"`
	Method string          `json:"method,omitempty"`
	Params json.RawMessage `json:"params,omitempty"`
	Result json.RawMessage `json:"result,omitempty"`
	Error  *struct {
		Message string
	} `json:"error,omitempty"`
}

// OpenBrowser opens a page of this width, in light or dark colours. The flags are for Chromium.
// It runs in the network namespace of the calling thread, and drops its requests if an address changes there.
func OpenBrowser(t *testing.T, page string, width int, dark bool, flags ...string) *Browser {
	t.Helper()
	b := OpenBrowserAt(t, t.TempDir(), flags...)
	colours := "light"
	if dark {
		colours = "dark"
	}
	b.do("Emulation.setDeviceMetricsOverride", map[string]any{"width": width, "height": 900, "deviceScaleFactor": 1, "mobile": width < 500})
	b.do("Emulation.setEmulatedMedia", map[string]any{"features": []map[string]string{{"name": "prefers-color-scheme", "value": colours}}})
	b.Open(page)
	return b
}

// OpenBrowserAt opens an empty page. Chromium reads its preferences from home/Default, and its certificates from home/.pki.
func OpenBrowserAt(t *testing.T, home string, flags ...string) *Browser {
	t.Helper()
	cmd := exec.Command("chromium", append(flags, "--headless=new", "--no-sandbox", "--disable-gpu", "--disable-dev-shm-usage", "--remote-debugging-port=0",
		"--remote-allow-origins=*", "--user-data-dir="+home, "about:blank")...)
	cmd.Env = append(cmd.Environ(), "HOME="+home)
	log := StartServer(t, cmd)
	var port string
	Eventually(t, WaitTimeout, func() error {
		found := regexp.MustCompile(`DevTools listening on ws://127\.0\.0\.1:(\d+)/`).FindStringSubmatch(log.String())
		if found == nil {
			return errors.New("the browser does not listen")
		}
		port = found[1]
		return nil
	})
	b := &Browser{t: t, conn: openTab(t, "127.0.0.1:"+port)}
	b.conn.MaxPayloadBytes = 64 << 20
	t.Cleanup(func() { b.conn.Close() })
	b.do("Network.enable", nil)
	b.do("Page.enable", nil)
	return b
}

// openTab connects to a new tab. It does without http.Client, which would dial on another thread.
func openTab(t *testing.T, addr string) *websocket.Conn {
	t.Helper()
	conn, err := net.Dial("tcp", addr)
	if err != nil {
		t.Fatal(err)
	}
	defer conn.Close()
	_ = conn.SetDeadline(time.Now().Add(WaitTimeout))
	fmt.Fprintf(conn, "PUT /json/new?about:blank HTTP/1.1\r\nHost: %s\r\n\r\n", addr)
	answer, err := http.ReadResponse(bufio.NewReader(conn), nil)
	if err != nil {
		t.Fatal(err)
	}
	var target struct{ WebSocketDebuggerURL string }
	if err := json.NewDecoder(answer.Body).Decode(&target); err != nil {
		t.Fatal(err)
	}
	tab, err := websocket.Dial(target.WebSocketDebuggerURL, "", "http://127.0.0.1")
	if err != nil {
		t.Fatal(err)
	}
	return tab
}

// Open goes to a page.
func (b *Browser) Open(page string) { b.do("Page.navigate", map[string]any{"url": page}) }

// SignIn gives a POP's web page a token, once the page is loaded.
func (b *Browser) SignIn(token string) {
	b.WaitFor(`document.readyState + ' ' + (document.getElementById('all')?.hidden)`, "complete false")
	b.Eval(`byID('enter-token').click()`)
	b.TypeText(token)
	b.PressKey("Enter", 13)
	b.WaitFor(`byID('login').hidden`, "true")
}

// AnswerLogins calls login each time that Chromium would ask its user for a password.
func (b *Browser) AnswerLogins(login func(url string) (name, password string)) {
	b.login = login
	b.do("Fetch.enable", map[string]any{"handleAuthRequests": true})
}

// handleEvent follows the requests of the page.
func (b *Browser) handleEvent(m message) {
	var event struct {
		RequestID string
		Request   struct{ URL string }
	}
	if json.Unmarshal(m.Params, &event) != nil {
		return
	}
	switch m.Method {
	case "Network.requestWillBeSent":
		b.Urls = append(b.Urls, event.Request.URL)
	case "Fetch.requestPaused":
		b.send("Fetch.continueRequest", map[string]any{"requestId": event.RequestID})
	case "Fetch.authRequired":
		name, password := b.login(event.Request.URL)
		b.send("Fetch.continueWithAuth", map[string]any{"requestId": event.RequestID,
			"authChallengeResponse": map[string]string{"response": "ProvideCredentials", "username": name, "password": password}})
	}
}

// send sends a command and returns its ID.
func (b *Browser) send(method string, params any) int {
	b.t.Helper()
	b.lastID++
	body, err := json.Marshal(params)
	if err == nil {
		err = websocket.JSON.Send(b.conn, message{ID: b.lastID, Method: method, Params: body})
	}
	if err != nil {
		b.t.Fatal(err)
	}
	return b.lastID
}

// do sends a command and returns its result.
func (b *Browser) do(method string, params any) json.RawMessage {
	b.t.Helper()
	m := b.ask(method, params)
	if m.Error != nil {
		b.t.Fatalf("%s: %s", method, m.Error.Message)
	}
	return m.Result
}

// ask is do for a command that may fail.
func (b *Browser) ask(method string, params any) message {
	b.t.Helper()
	id := b.send(method, params)
	for {
		var m message
		if err := websocket.JSON.Receive(b.conn, &m); err != nil {
			b.t.Fatal(err)
		}
		if m.ID == id {
			return m
		}
		b.handleEvent(m)
	}
}

// Eval returns the value of an expression in the page as text.
func (b *Browser) Eval(expression string) string {
	b.t.Helper()
	var answer struct {
		Result           struct{ Value any }
		ExceptionDetails *struct{ Text string }
	}
	m := b.ask("Runtime.evaluate", map[string]any{"expression": expression, "returnByValue": true, "awaitPromise": true})
	if m.Error != nil {
		return "exception: " + m.Error.Message // the page is being left
	}
	if err := json.Unmarshal(m.Result, &answer); err != nil {
		b.t.Fatal(err)
	}
	if answer.ExceptionDetails != nil {
		return "exception: " + answer.ExceptionDetails.Text // for example while the page is loading
	}
	return fmt.Sprint(answer.Result.Value)
}

// PressKey presses and releases a key.
func (b *Browser) PressKey(name string, code int) {
	b.t.Helper()
	text := ""
	if name == "Enter" {
		text = "\r"
	}
	for _, kind := range []string{"keyDown", "keyUp"} {
		b.do("Input.dispatchKeyEvent", map[string]any{"type": kind, "key": name, "code": name, "windowsVirtualKeyCode": code, "text": text})
	}
}

func (b *Browser) TypeText(text string) { b.do("Input.insertText", map[string]any{"text": text}) }

// SaveScreenshot saves a picture of the page if EDGEPROXY_PICTURES names a directory.
func (b *Browser) SaveScreenshot(name string) {
	b.t.Helper()
	dir := os.Getenv("EDGEPROXY_PICTURES")
	if dir == "" {
		return
	}
	var picture struct{ Data string }
	if err := json.Unmarshal(b.do("Page.captureScreenshot", map[string]any{"captureBeyondViewport": true}), &picture); err != nil {
		b.t.Fatal(err)
	}
	body, err := base64.StdEncoding.DecodeString(picture.Data)
	if err != nil {
		b.t.Fatal(err)
	}
	Overwrite(b.t, dir+"/"+name+".png", body)
}

// WaitFor waits until an expression has a value.
func (b *Browser) WaitFor(expression, want string) {
	b.t.Helper()
	Eventually(b.t, WaitTimeout, func() error {
		if got := b.Eval(expression); got != want {
			return fmt.Errorf("%s is %q, want %q; the page says: %s", expression, got, want, b.Eval("document.body.innerText"))
		}
		return nil
	})
}
