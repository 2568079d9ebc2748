package expose

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net"
	"slices"
	"strings"

	"al.essio.dev/pkg/shellescape"
	"github.com/edgeproxy/edgeproxy/api"
	"github.com/edgeproxy/edgeproxy/cmd/edgeproxy/internal/probe"
	"github.com/edgeproxy/edgeproxy/mesh"
)

// ErrOrderFailed ends the wait for a site, because the next order is at least a minute away.
var ErrOrderFailed = errors.New("the order of the certificate has failed")

// Check returns nil if the site responds at this POP. Otherwise the error has a line for each missing thing.
func (p *Plan) Check(ctx context.Context, pop *api.Client) error {
	err := errors.Join(p.checkApp(ctx, pop), p.checkDNS(ctx), p.checkCertificate(ctx, pop))
	if err == nil {
		err = probe.Site(ctx, pop, p.Site.App, p.request.Hosts[0])
	}
	return cmp.Or(p.checkPort(ctx, pop), err) // the probe may have reached another program
}

// checkPort returns this POP's fault at an address of the site. It leaves missing certificates to the other checks.
func (p *Plan) checkPort(ctx context.Context, pop *api.Client) error {
	st, err := pop.Status(ctx)
	for _, f := range st.Faults {
		isOwn := f.POP == st.Node && f.App == p.Site.App && slices.Contains(p.Site.Listen, f.Listen)
		lacksCertificate := f.Kind == mesh.FaultNoCertificate || f.Kind.IsAboutOrder()
		if isOwn && !lacksCertificate {
			return fmt.Errorf("the POP cannot listen at %s: %s", f.Listen, f.Error)
		}
	}
	return err
}

// checkApp runs a health check of this machine's backend. A response of the site does not show that it works, because
// that can come from another machine, or ask for a password.
func (p *Plan) checkApp(ctx context.Context, pop *api.Client) error {
	list, checkErr := pop.Connections(ctx, api.ConnectionQuery{Backend: p.Backend, ByPOP: true, Check: true})
	b, err := pop.Backend(ctx, p.Backend)
	switch err := cmp.Or(checkErr, err); {
	case err != nil:
		return err
	case len(list.POPs) > 0 && list.POPs[0].CheckError != "" && b.Files != "":
		return fmt.Errorf("the POP cannot serve %s: %s", b.Files, list.POPs[0].CheckError)
	case len(list.POPs) > 0 && list.POPs[0].CheckError != "":
		return fmt.Errorf("the app at %s does not answer (%s); check that it runs at that address", b.Addr, list.POPs[0].CheckError)
	case b.State == "draining" || !b.Healthy:
		return fmt.Errorf("the backend is drained or disabled; to enable it:\n  edgeproxy backend enable %s", shellescape.Quote(b.ID))
	case !isUp(b):
		return fmt.Errorf("backend %s is %s; \"edgeproxy backend list\" says why", b.ID, b.State)
	}
	return nil
}

func (p *Plan) checkDNS(ctx context.Context) error {
	for _, host := range p.request.Hosts {
		if strings.Contains(host, anyHost) || isLocalhost(host) {
			continue
		}
		if _, err := net.DefaultResolver.LookupHost(ctx, host); err != nil {
			return fmt.Errorf("DNS has no address for %s; add an A or AAAA record with the address at which clients reach this machine", host)
		}
	}
	return nil
}

// checkCertificate returns an error while the ordered certificate lacks a requested host. Custom domains do not count.
func (p *Plan) checkCertificate(ctx context.Context, pop *api.Client) error {
	all, err := pop.Certificates(ctx)
	isRequested := func(host string) bool { return slices.Contains(p.request.Hosts, host) }
	for _, c := range all {
		isIssued := c.Issuer != "" && !slices.ContainsFunc(c.Missing, isRequested)
		isOfDomains := c.Domain || c.Domains != nil
		switch {
		case isIssued || isOfDomains || !slices.Contains(c.Apps, p.Site.App):
		case c.Problem != "" && c.Step == "":
			return fmt.Errorf("%w: %s\nwhen you have corrected the cause, order again:\n  edgeproxy cert renew %s",
				ErrOrderFailed, c.Problem, shellescape.Quote(p.Site.App))
		default:
			return errors.New("the certificate is not issued yet: " + cmp.Or(c.Step, "the order is due"))
		}
	}
	return err
}

// CheckRows returns an error if another machine has written the same site in another way at the same time.
func (p *Plan) CheckRows(rows Rows) error {
	hasHosts := func(s api.Service) bool { return s.App == p.Site.App && len(p.hostsBeyond(s)) == 0 }
	isOtherKind := func(b api.Backend) bool { return (b.Files == "") != (p.request.Files == "") }
	isAsPlanned := slices.ContainsFunc(rows.Services, hasHosts) && !slices.ContainsFunc(rows.backendsOf(p.Site.App), isOtherKind)
	if p.File == nil || isAsPlanned {
		return nil
	}
	return fmt.Errorf("another change has met this one; check the site's names and backends:\n  edgeproxy service show %s", shellescape.Quote(p.Site.App))
}
