package web

import (
	"cmp"
	"errors"
	"fmt"
	"io"
	"maps"
	"net/http"
	"strconv"
	"strings"

	"github.com/edgeproxy/edgeproxy/proxy/httpmsg"
	"github.com/edgeproxy/edgeproxy/proxy/internal/admission"
	"github.com/edgeproxy/edgeproxy/proxy/internal/failure"
)

// The responses that the POP makes itself: error pages, refusals, and the redirects and statuses of routes.

// ownAnswerHeader tells "edgeproxy probe" that a route or maintenance has answered, as the operator wants.
const ownAnswerHeader = "Edgeproxy-Own-Answer"

// fail answers with the error page of the failure in err.
func (x *exchange) fail(err error) {
	err = failure.From(cmp.Or(x.cause(), err))
	f, _ := errors.AsType[*failure.Error](err)
	x.err = err
	if f == failure.ClientLeft {
		x.response.begin(f.Status)
		panic(http.ErrAbortHandler)
	}
	if f.Status >= http.StatusInternalServerError && !x.byRoute {
		x.failureLine(err).Int("status", f.Status).Msg("request failed")
	}
	x.response.Header().Set("Cache-Control", "no-store")
	if f.Status >= http.StatusInternalServerError && x.site != nil && x.site.service.ErrorPage != "" {
		x.respond(f.Status, "text/html; charset=utf-8", strings.ReplaceAll(x.site.service.ErrorPage, "{request_id}", x.id))
		return
	}
	x.respond(f.Status, plainText, fmt.Sprintf("%d %s: %s.\nRequest ID: %s\n", f.Status, http.StatusText(f.Status), f.Text, x.id))
}

// answerByRoute sends a refusal, or if that is nil the redirect or the status of the request's route.
func (x *exchange) answerByRoute(refusal *failure.Error) {
	x.byRoute = true
	h := x.response.Header()
	if x.request.Header.Get("User-Agent") == "edgeproxy-probe" {
		h.Set(ownAnswerHeader, "1")
	}
	switch {
	case x.auth.Refusal != nil:
		x.relayRefusal(refusal)
	case refusal != nil:
		maps.Copy(h, refusalHeaders[refusal])
		x.fail(refusal)
	case x.rules.Redirect != "":
		h.Set("Location", x.rules.Location(x.request.URL.RawQuery))
		status := http.StatusTemporaryRedirect
		if x.rules.Permanent {
			status = http.StatusPermanentRedirect
		}
		x.respond(status, plainText, "")
	case x.rules.Status >= http.StatusBadRequest && x.rules.Text == "":
		x.respond(x.rules.Status, plainText, fmt.Sprintln(x.rules.Status, http.StatusText(x.rules.Status)))
	default:
		x.respond(x.rules.Status, plainText, x.rules.Text)
	}
}

var refusalHeaders = map[*failure.Error]http.Header{
	failure.Maintenance: {"Retry-After": {"60"}},
	failure.LoginsBusy:  {"Retry-After": {wholeSeconds(admission.GuessInterval)}},
}

// relayRefusal sends the client the response by which a login server has refused it.
func (x *exchange) relayRefusal(refusal *failure.Error) {
	h := x.response.Header()
	httpmsg.RemoveHopByHop(x.auth.Refusal.Header)
	maps.Copy(h, x.auth.Refusal.Header)
	h.Set("Cache-Control", "no-store")
	x.err = refusal
	x.respond(refusal.Status, cmp.Or(h.Get("Content-Type"), plainText), string(x.auth.Refusal.Body))
}

const plainText = "text/plain; charset=utf-8"

// respond sends an answer of the POP's own.
func (x *exchange) respond(status int, contentType, body string) {
	h := x.response.Header()
	if status == http.StatusNoContent {
		x.response.WriteHeader(status)
		return
	}
	h.Set("Content-Type", contentType)
	h.Set("Content-Length", strconv.Itoa(len(body)))
	x.response.WriteHeader(status)
	_, _ = io.WriteString(&x.response, body) // if it fails, the client has left
}
