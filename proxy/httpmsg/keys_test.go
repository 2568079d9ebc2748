package httpmsg_test

import (
	"net/http"
	"net/http/httptest"
	"testing"

	"github.com/edgeproxy/edgeproxy/mesh"
	"github.com/edgeproxy/edgeproxy/proxy/httpmsg"
)

func source(t *testing.T, text string) mesh.KeySource {
	s, err := mesh.ParseKeySource(text)
	if err != nil {
		t.Fatal(err)
	}
	return s
}

func TestKeyOfRequest(t *testing.T) {
	r := httptest.NewRequest("GET", "http://Shop.example//rooms/a%20b/chat?xroom=1&room=files%2F7&room=2&doc%5Bid%5D=a+b&bad=%zz&empty=", nil)
	r.Header["X-Session"] = []string{"one", "two"}
	r.Header["Cookie"] = []string{"XSID=1; json={\"a\":1}", ` SID="s 1"; SID=2`}
	for text, want := range map[string]string{
		"header:X-Session": "one", "header:Host": "shop.example", "header:X-Other": "",
		"query:room": "files/7", "query:doc[id]": "a b", "query:bad": "%zz", "query:empty": "", "query:ROOM": "",
		"cookie:SID": "s 1", "cookie:json": `{"a":1}`, "cookie:sid": "",
		"path:1": "rooms", "path:2": "a b", "path:4": "", "address": "",
	} {
		if got := httpmsg.KeyOfRequest(r, source(t, text)); got != want {
			t.Errorf("%s is %q, want %q", text, got, want)
		}
	}
}

func TestKeyOfResponse(t *testing.T) {
	h := http.Header{"Mcp-Session-Id": {"m"}, "Set-Cookie": {"SID=old", `SID="new"; Path=/`, "other=1; SID=x", "gone=deleted; Max-Age=0"}}
	for text, want := range map[string]string{"header:Mcp-Session-Id": "m", "cookie:SID": "new", "cookie:gone": "", "query:SID": ""} {
		if got := httpmsg.KeyOfResponse(h, source(t, text)); got != want {
			t.Errorf("%s is %q, want %q", text, got, want)
		}
	}
}

func TestEncodedSlashIsAPartOfItsSegment(t *testing.T) {
	for target, want := range map[string]string{
		"/edit/https%3A%2F%2Fa.test%2Fx/ws": "https://a.test/x", "/edit/a%2fb": "a/b", "/a%2Fb/42": "42", "//edit//%2F": "/",
		"/edit/a%252Fb": "a%2Fb", "/%65dit/a%252Fb": "a%2Fb", "/edit/a+b%2F": "a+b/", "/edit/ä|%2F?q=/": "ä|/", "/edit%2F42": "",
	} {
		if got := httpmsg.KeyOfRequest(httptest.NewRequest("GET", target, nil), source(t, "path:2")); got != want {
			t.Errorf("the key of %s is %q, want %q", target, got, want)
		}
	}
}

func TestDeletedCookieHidesNoKey(t *testing.T) {
	for line, isDeletion := range map[string]bool{
		"sid=; Path=/old": true,
		"sid=x; Path=/old; Expires=Thu, 01 Jan 1970 00:00:00 GMT":    true,
		"sid=x; expires=Thu, 01-Jan-1970 00:00:01 GMT":               true,
		`sid={"a":"ä"}; max-age=-1`:                                  true,
		"sid=x; Expires=Fri, 01 Jan 2100 00:00:00 GMT; Max-Age=0":    true,
		"sid=x; Max-Age=soon; Expires=Thu, 01 Jan 1970 00:00:00 GMT": true,
		"sid=x; Max-Age=60; Expires=Thu, 01 Jan 1970 00:00:00 GMT":   false,
		"sid=x; Expires=Thu, 01 Mar 2001 12:24:00 GMT":               false, // by the app's clock
		"sid=x; Expires=0": false,
	} {
		h := http.Header{"Date": {"Thu, 01 Mar 2001 12:00:00 GMT"}, "Set-Cookie": {"sid=new; Path=/", line}}
		if got := httpmsg.KeyOfResponse(h, source(t, "cookie:sid")); (got == "new") != isDeletion {
			t.Errorf("after %s, the key is %q", line, got)
		}
	}
	undated := http.Header{"Set-Cookie": {"sid=new; Expires=Fri, 01 Jan 2100 00:00:00 GMT", "sid=x; Expires=Thu, 01 Mar 2001 12:24:00 GMT"}}
	if got := httpmsg.KeyOfResponse(undated, source(t, "cookie:sid")); got != "new" {
		t.Errorf("without a Date, the key is %q", got)
	}
}
