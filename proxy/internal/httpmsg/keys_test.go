package httpmsg_test

import (
	"net/http"
	"net/http/httptest"
	"testing"

	"github.com/edgeproxy/edgeproxy/internal/affinitykey"
	"github.com/edgeproxy/edgeproxy/proxy/internal/httpmsg"
)

func source(t *testing.T, text string) affinitykey.Source {
	s, err := affinitykey.ParseSource(text)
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
