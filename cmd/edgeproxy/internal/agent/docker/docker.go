package docker

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/url"
	"strings"
	"time"

	"golang.org/x/sys/unix"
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
	Type, Action string
	Actor        struct {
		ID         string
		Attributes struct{ Signal, Container string } // Container is set for an event of a network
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
	HostConfig      struct{ NetworkMode string }
	NetworkSettings struct {
		Ports    map[string][]struct{ HostIP, HostPort string }
		Networks map[string]struct{ IPAddress, GlobalIPv6Address string }
	}

	networkOwner string   // ID of the container whose network it uses, or ""
	hostIPs      []string // of the machine, if it uses the host's network
}

// inspect returns the details of a container, with the network that it uses. They are empty if it does not exist.
func (e *engine) inspect(ctx context.Context, id string) (d details, err error) {
	err = e.getJSON(ctx, "/containers/"+id+"/json", nil, &d)
	if name, shared := strings.CutPrefix(d.HostConfig.NetworkMode, "container:"); shared {
		var owner details
		err = e.getJSON(ctx, "/containers/"+url.PathEscape(name)+"/json", nil, &owner)
		d.networkOwner, d.NetworkSettings = owner.ID, owner.NetworkSettings
	}
	if _, ok := d.NetworkSettings.Networks["host"]; ok && err == nil {
		var networks []network
		err = e.getJSON(ctx, "/networks", nil, &networks)
		d.hostIPs = hostIPs(ownNetworks(), networks)
	}
	if errors.Is(err, errNotFound) {
		return d, nil
	}
	return d, err
}

// network is an element of the response of /networks.
type network struct {
	Driver string
	IPAM   struct{ Config []struct{ Gateway string } }
}

// isDeleted reports whether the socket at path is a mount of a file that Docker has deleted. Such a socket never
// works again.
func isDeleted(path string) bool {
	var file unix.Stat_t
	return unix.Stat(path, &file) == nil && file.Nlink == 0
}
