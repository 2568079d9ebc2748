package web

import (
	"bytes"
	"errors"
	"io"
	"maps"
	"net/http"
	"strings"

	"github.com/edgeproxy/edgeproxy/internal/fileheader"
)

// phpSite is the transport to a backend with the option php. That is an app: no rule about directories holds for it.
type phpSite struct{}

func (p phpSite) send(x *exchange, out *http.Request) (*http.Response, error) {
	if x.lacksSlash() && asksForFile(x.request) && strings.HasSuffix(x.rules.AppPath(), "/") {
		return x.slashRedirect(), nil
	}
	res, err := p.roundTrip(x, x.withClosedScripts(out))
	if err != nil {
		return nil, err
	}
	if why := res.Header[fileheader.Unsent]; why != nil {
		discard(res)
		err = errors.New(why[0])
		x.server.cfg.Dialer.DialFailed(x.choice, x.route.Client, err)
		return nil, dialError{err}
	}
	x.files.hidden, x.files.implied = res.Header.Get(fileheader.Hidden), res.Header.Get(fileheader.Implied)
	delete(res.Header, fileheader.Implied)
	delete(res.Header, fileheader.Hidden)
	if x.redirectsToSlash(res) {
		res = x.addSlash(res)
	}
	return res, nil
}

// roundTrip saves the hop over loopback, unless the request needs a connection: to stream its body, or to keep its slot.
func (phpSite) roundTrip(x *exchange, out *http.Request) (*http.Response, error) {
	local := x.localDirectory()
	if streams := out.ContentLength != 0 && x.body.inMemory == nil; local == nil || streams || x.keepsSlotIfCancelled() {
		return network{}.send(x, out)
	}
	out = out.WithContext(x.ctx)
	if out.ContentLength != 0 {
		out.Body = io.NopCloser(bytes.NewReader(bytes.Clone(x.body.inMemory))) // it may be read after the exchange has ended
		x.choice.Slot.Relayed(out.ContentLength, 0)
	}
	return x.sendInProcess(local, out)
}

// withClosedScripts names the scripts that the path may imply, and that the endings of routes keep from the client.
func (x *exchange) withClosedScripts(out *http.Request) *http.Request {
	if x.entry.routes == nil {
		return out
	}
	for _, script := range [...]string{fileheader.IndexScript, fileheader.FrontScript} {
		d := x.entry.routes.MatchImplied(x.host, x.path(), script, &x.rules)
		if d.Status != 0 || !d.Allows(x.route.Client.Addr(), x.route.Country) {
			out = new(*out) // the next attempt may go to another kind of backend
			out.Header = maps.Clone(out.Header)
			out.Header.Add(fileheader.Closed, script)
		}
	}
	return out
}

// refuseImplied refuses the request if the endings of routes keep the client from the file that a PHP site has chosen.
// It reports whether it has responded, and has then closed body.
func (x *exchange) refuseImplied(file string, body io.Closer) bool {
	if file == "" || x.entry.routes == nil {
		return false
	}
	d := x.entry.routes.MatchImplied(x.host, x.path(), file, &x.rules)
	x.isPrivate = x.isPrivate || d.SelectsClients()
	var refusal *failure
	if !d.Allows(x.route.Client.Addr(), x.route.Country) {
		refusal = errDenied
	} else if d.Status == 0 {
		return false
	}
	body.Close()
	x.rules.Action = d.Action
	x.answerByRoute(refusal)
	return true
}
