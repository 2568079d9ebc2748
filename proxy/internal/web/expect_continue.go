package web

import (
	"net/http"
	"reflect"

	"github.com/edgeproxy/edgeproxy/proxy/httpmsg"
)

// An HTTP/1.1 client with "Expect: 100-continue" waits for that status before it sends its body. net/http sends it at
// the first read, and assumes that a handler reads before it responds. A proxy does both at once.

func expectsContinue(r *http.Request) bool {
	return isHTTP11(r) && httpmsg.HasItem(r.Header, "Expect", "100-continue")
}

// askForBody sends 100 Continue if the backend has accepted an upload of which nothing has arrived. Without that,
// net/http closes the body when the response begins. If a read has sent one already, the client gets two, as HTTP allows.
func (x *exchange) askForBody(res *http.Response) {
	isAccepted := res.StatusCode < http.StatusMultipleChoices
	if isAccepted && x.body.streams && x.body.bytes.Load() == 0 && expectsContinue(x.request) {
		x.response.ResponseWriter.WriteHeader(http.StatusContinue)
	}
}

// forgetExpect makes net/http treat a request like one without Expect. Call it after the final status.
//
// Otherwise Go 1.27 takes the lock of the body to send the response header, and a read holds that lock while the
// client pauses. A client that waits for the response would never get it. No exported method avoids this, so it clears
// a private field. TestPausedUploadWithExpectGetsTheAppsResponse fails if Go needs this and lacks the field.
func forgetExpect(w http.ResponseWriter) {
	if field := reflect.Indirect(reflect.ValueOf(w)).FieldByName("ecReader"); field.IsValid() {
		reflect.NewAt(field.Type(), field.Addr().UnsafePointer()).Elem().SetZero()
	}
}
