package containers

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/url"
	"time"
)

const requestTimeout = 10 * time.Second

var errNotFound = errors.New("404 Not Found")

// engine is a client of Docker's API.
type engine struct {
	http    http.Client
	version string // prefix of all paths, such as /v1.41
}

// dialEngine returns a client that uses the server's own version of the API, because Docker drops old ones.
func dialEngine(ctx context.Context, socket string) (*engine, error) {
	dial := func(ctx context.Context, _, _ string) (net.Conn, error) {
		return new(net.Dialer).DialContext(ctx, "unix", socket)
	}
	e := &engine{http: http.Client{Transport: &http.Transport{DialContext: dial, DisableKeepAlives: true, ResponseHeaderTimeout: requestTimeout}}}
	response, err := e.get(ctx, "/_ping", nil)
	if err != nil {
		return nil, err
	}
	e.version = "/v" + response.Header.Get("Api-Version")
	return e, response.Body.Close()
}

// get returns a response with status 200. The caller closes its body.
func (e *engine) get(ctx context.Context, path string, filters map[string][]string) (*http.Response, error) {
	if filters != nil {
		text, _ := json.Marshal(filters) // cannot fail for strings
		path += "?filters=" + url.QueryEscape(string(text))
	}
	request, err := http.NewRequestWithContext(ctx, http.MethodGet, "http://docker"+e.version+path, nil)
	if err != nil {
		return nil, err
	}
	response, err := e.http.Do(request)
	if err != nil || response.StatusCode == http.StatusOK {
		return response, errors.Unwrap(err) // without the made-up URL
	}
	defer response.Body.Close()
	if response.StatusCode == http.StatusNotFound {
		return nil, errNotFound
	}
	text, _ := io.ReadAll(io.LimitReader(response.Body, 200)) // only for the message
	return nil, fmt.Errorf("%s: %s", response.Status, text)
}

func (e *engine) getJSON(ctx context.Context, path string, filters map[string][]string, into any) error {
	ctx, cancel := context.WithTimeout(ctx, requestTimeout)
	defer cancel()
	response, err := e.get(ctx, path, filters)
	if err != nil {
		return err
	}
	defer response.Body.Close()
	return json.NewDecoder(response.Body).Decode(into)
}

// event is an element of the stream /events.
type event struct {
	Action string
	Actor  struct {
		ID         string
		Attributes struct{ Signal string }
	}
}

// details is the response of /containers/ID/json.
type details struct {
	ID, Name string
	State    struct {
		Status, StartedAt string
		Health            struct{ Status string }
	}
	Config struct {
		Labels       map[string]string
		ExposedPorts map[string]struct{} // by keys such as 80/tcp
		StopSignal   string
	}
	NetworkSettings struct {
		Ports    map[string][]struct{ HostIP, HostPort string }
		Networks map[string]struct{ IPAddress, GlobalIPv6Address string }
	}
}
