// Package expose makes a web site of a port or a directory.
//
//	plan, err := expose.NewPlan(request, rows) // or an error that names the longer command
//	applied, err := pop.Apply(ctx, plan.File, api.ApplyOptions{})
//	missing := plan.Check(ctx, pop)            // nil once the site responds
//
// The name of a new app follows from the host name, so two machines that expose the same host at once
// write the same service.
package expose

import (
	"cmp"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"al.essio.dev/pkg/shellescape"
	"github.com/edgeproxy/edgeproxy/mesh"
)

const anyHost = "*"

// certFilesHint ends the error about a wrong --cert. It does not apply here, where an empty value means the default.
const certFilesHint = "; leave the value empty to use certificates from files"

// Request is a site and its backend on one machine.
type Request struct {
	Hosts, Listen []string
	Cert          string
	Addr, Files   string // one of them is set
	SPA           bool
	Stateless     *bool // nil: an existing site stays as it is

	lacksIndex, isPHP bool   // from InspectDirectory
	ipv6Addr          string // from InspectPort
}

// Parse sets Addr or Files from source, and validates and normalises the other fields.
func (r *Request) Parse(source string) error {
	var site mesh.Service
	given := map[string]string{"sni": strings.Join(r.Hosts, ","), "listen": strings.Join(r.Listen, ","), "cert": r.Cert}
	for _, c := range mesh.Tables.Settings("services") {
		if value := given[c.Key()]; value != "" {
			if err := c.Field.Read(&site, value); err != nil {
				return &mesh.FieldError{Field: c.Key(), Message: strings.TrimSuffix(err.Error(), certFilesHint)}
			}
		}
	}
	if r.Hosts != nil && len(site.SNI) == 0 { // as from an unset variable of a script
		return errors.New("--host is empty: give a name such as www.example.com, or leave the flag out")
	}
	r.Hosts, r.Listen, r.Cert = site.SNI, site.Listen, site.Cert
	if len(r.Hosts) == 0 {
		r.Hosts = []string{anyHost}
	}
	if r.Cert == mesh.SourceACME && slices.Contains(r.Hosts, anyHost) {
		return errors.New("--cert acme needs a name: give --host, such as www.example.com")
	}
	return r.parseSource(source)
}

func (r *Request) parseSource(source string) (err error) {
	info, statErr := os.Stat(source)
	isPath := strings.HasPrefix(source, "/") || strings.HasPrefix(source, ".")
	if isPort := source != "" && strings.Trim(source, "0123456789") == ""; isPort {
		source = ":" + source
	} else if isPath || statErr == nil && info.IsDir() {
		r.Files, err = filepath.Abs(source)
		return err
	}
	r.Addr = strings.TrimSuffix(strings.TrimPrefix(source, "http://"), "/")
	if strings.HasPrefix(r.Addr, ":") {
		r.Addr = "127.0.0.1" + r.Addr
	}
	if _, _, err := mesh.SplitEndpoint(r.Addr); err != nil {
		return fmt.Errorf("give a port such as :3000, an address or a directory: %w", err)
	}
	if r.SPA {
		return errors.New("--spa is for a directory: leave it out for an address")
	}
	return nil
}

// InspectDirectory checks Files and looks for its start page. Call it only on the machine of the POP.
func (r *Request) InspectDirectory() error {
	if info, err := os.Stat(r.Files); errors.Is(err, fs.ErrNotExist) {
		return fmt.Errorf("the directory %s does not exist: create it first", r.Files)
	} else if err == nil && !info.IsDir() {
		return fmt.Errorf("%s is not a directory: give the directory of a file, or unix:PATH for a socket", r.Files)
	}
	_, htmlErr := os.Stat(filepath.Join(r.Files, "index.html"))
	_, phpErr := os.Stat(filepath.Join(r.Files, "index.php"))
	r.lacksIndex = errors.Is(htmlErr, fs.ErrNotExist)
	r.isPHP = r.lacksIndex && phpErr == nil
	return nil
}

// cert returns the source of a new site's certificate. No authority signs for localhost, or for any name.
func (r Request) cert() string {
	if slices.Contains(r.Hosts, anyHost) || slices.ContainsFunc(r.Hosts, isLocalhost) {
		return cmp.Or(r.Cert, mesh.SourceSelfSigned)
	}
	return cmp.Or(r.Cert, mesh.SourceACME)
}

func (r Request) isStateless() bool { return r.Stateless != nil && *r.Stateless }

func isLocalhost(host string) bool { return strings.HasSuffix("."+host, ".localhost") }

// backendFlags returns the backend as flags of "backend add" and "backend set".
func (r Request) backendFlags() string {
	switch {
	case r.SPA:
		return "--files " + shellescape.Quote(r.Files) + " --spa"
	case r.Files != "":
		return "--files " + shellescape.Quote(r.Files)
	}
	return "--addr " + shellescape.Quote(r.Addr)
}
