package certs

import (
	"context"
	"crypto/x509"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"
	"unicode/utf8"

	"al.essio.dev/pkg/shellescape"
	"github.com/edgeproxy/edgeproxy/api"
	"github.com/edgeproxy/edgeproxy/internal/human"
	"github.com/edgeproxy/edgeproxy/mesh"
	"github.com/edgeproxy/edgeproxy/mesh/httproute"
	"github.com/edgeproxy/edgeproxy/node/internal/certs/acme"
	"github.com/edgeproxy/edgeproxy/node/internal/certs/certstore"
)

// OrderedPrefix begins the name by which the store and the status know an ordered certificate.
const OrderedPrefix = "acme "

// List returns the certificates in use, and the problems of files and orders, for the status and the metrics.
// It leaves out custom domains, also their files.
func (c *Certificates) List() (all []api.Certificate) {
	isOfDomain, isDomain := map[string]bool{}, c.manager.OnlyDomains()
	for _, x := range c.Info() {
		_, isOfAPI := c.apiNames.Load(strings.Join(x.Names, ","))
		isOfDomain[x.File] = len(x.Names) == 1 && isDomain(x.Names[0]) && !isOfAPI
		if !isOfDomain[x.File] {
			all = append(all, api.Certificate{File: x.File, Names: x.Names, NotBefore: x.NotBefore, NotAfter: x.NotAfter})
		}
	}
	for _, p := range c.Problems() {
		if !isOfDomain[p.File] {
			all = append(all, api.Certificate{File: p.File, Problem: p.Message})
		}
	}
	ordered := c.manager.List("")
	for _, x := range ordered {
		if x.Problem != "" {
			all = append(all, api.Certificate{File: OrderedPrefix + strings.Join(x.Names, ","), Problem: "not ordered: " + x.Problem, NextOrder: x.Next.UTC(), App: x.Apps[0]})
		}
	}
	if problem := c.manager.AccountProblem(); problem != "" {
		all = append(all, api.Certificate{File: "acme account", Problem: "cannot make this POP's account: " + problem})
	}
	if pops := c.mesh.otherDirectories(); len(pops) > 0 && len(ordered) > 0 {
		all = append(all, api.Certificate{File: "acme", Problem: "acme_directory differs between this POP and " + strings.Join(pops, ", ") + ": set the same value on all POPs"})
	}
	return all
}

// Warnings returns what an operator has to know about the result of List.
func Warnings(list []api.Certificate, now time.Time) (all []api.Warning) {
	for _, c := range list {
		w := api.Warning{Subject: c.File, Text: "certificate " + c.File}
		if strings.HasPrefix(c.File, OrderedPrefix) { // it can have 100 names, and other POPs get only the start of a text
			w.Text = mesh.Shorten(w.Text, 100)
		}
		switch end := human.Time(c.NotAfter); {
		case c.Problem != "":
			w.Subject, w.Text = c.File+" (problem)", w.Text+": "+c.Problem
		case now.After(c.NotAfter):
			w.Severity, w.Text = api.Outage, w.Text+" expired on "+end
		case certstore.EndsSoon(c.NotBefore, c.NotAfter, now):
			w.Text += " expires on " + end
		default:
			continue
		}
		if !c.NextOrder.IsZero() {
			w.Text += "; next try at " + human.Time(c.NextOrder) + ", or now with"
			w.Command = "edgeproxy cert renew " + shellescape.Quote(c.App)
		}
		all = append(all, w)
	}
	return all
}

// Certificates carries out api.Client.Certificates.
func (c *Certificates) Certificates(context.Context) ([]api.CertificateState, error) {
	return slices.Concat(orderStates(c.manager.List("")), c.fileStates(), c.domainStates()), nil
}

// maxAskWait keeps the question to an app within the time that clients of the API wait.
const maxAskWait = 8 * time.Second

// CertificatesFor carries out api.Client.CertificatesFor.
func (c *Certificates) CertificatesFor(ctx context.Context, q api.CertificateQuery) ([]api.CertificateState, error) {
	if n := utf8.RuneCountInString(q.Name); n == 0 || n > mesh.MaxName {
		return nil, &mesh.FieldError{Field: "name", Message: fmt.Sprintf("give a host name or an app of 1 to %d characters", mesh.MaxName)}
	}
	all, host := orderStates(c.manager.List(q.Name)), acme.ASCIIName(q.Name)
	for _, file := range c.fileStates() {
		if slices.ContainsFunc(file.Names, func(name string) bool { return httproute.Pattern{Host: name}.HasHost(host) }) {
			all = append(all, file)
		}
	}
	if len(all) > 0 {
		return all, nil
	}
	ctx, cancel := context.WithTimeout(ctx, maxAskWait)
	defer cancel()
	if domain, ok := c.manager.ExplainDomain(ctx, host, q.Ask); ok {
		return orderStates([]acme.Status{domain}), nil
	}
	return nil, fmt.Errorf("certificate for %q %w: \"edgeproxy cert list\" shows the names", mesh.Shorten(q.Name, maxName), api.ErrNotFound)
}

// fileStates returns the certificate files, with their problems.
func (c *Certificates) fileStates() (all []api.CertificateState) {
	positions := map[string]int{} // of the files without a problem so far
	for _, x := range c.Info() {
		if !strings.HasPrefix(x.File, OrderedPrefix) {
			positions[x.File] = len(all)
			all = append(all, api.CertificateState{File: x.File, Names: x.Names, Issuer: x.Issuer, NotAfter: x.NotAfter})
		}
	}
	for _, p := range c.Problems() {
		if i, isListed := positions[p.File]; isListed {
			all[i].Problem = p.Message
			delete(positions, p.File)
		} else if !strings.HasPrefix(p.File, OrderedPrefix) {
			all = append(all, api.CertificateState{File: p.File, Names: []string{}, Problem: p.Message})
		}
	}
	return all
}

func orderStates(list []acme.Status) (all []api.CertificateState) {
	for _, x := range list {
		s := leafState(x.Leaf)
		s.Names, s.Missing, s.Apps, s.Revoked = x.Names, x.Missing, x.Apps, x.Revoked
		s.Problem, s.Step, s.NextOrder, s.Domain = x.Problem, x.Step, x.Next.UTC(), x.IsDomain
		all = append(all, s)
	}
	return all
}

func leafState(leaf *x509.Certificate) api.CertificateState {
	if leaf == nil {
		return api.CertificateState{}
	}
	return api.CertificateState{Names: leaf.DNSNames, Issuer: certstore.IssuerName(leaf), Serial: leaf.SerialNumber.Text(16), NotAfter: leaf.NotAfter}
}

// RenewCertificates carries out api.Client.RenewCertificates.
func (c *Certificates) RenewCertificates(ctx context.Context, r api.Renewal) ([]api.CertificateState, error) {
	err := c.manager.Renew(ctx, r.Name)
	switch {
	case errors.Is(err, acme.ErrShared):
		return nil, fmt.Errorf("%w: nothing was ordered, because %s shares the wildcard certificate of another service; "+
			`"edgeproxy cert list" shows it; to replace it for all its services, renew it by its name that begins with "*."`,
			api.ErrConflict, mesh.Shorten(r.Name, maxName))
	case errors.Is(err, acme.ErrNoCertificate) && r.Name == "":
		return nil, fmt.Errorf("ACME certificates %w: no service has --cert acme", api.ErrNotFound)
	case errors.Is(err, acme.ErrNoCertificate):
		if domain, _ := c.manager.ExplainDomain(ctx, r.Name, false); domain.Leaf != nil {
			return nil, fmt.Errorf("%w: %s", api.ErrConflict, domain.Problem)
		}
		return nil, fmt.Errorf("ACME certificate for %q %w: \"edgeproxy cert list\" shows the names", mesh.Shorten(r.Name, maxName), api.ErrNotFound)
	}
	return orderStates(c.manager.List(r.Name)), err
}

// maxName is the length of the longest host name.
const maxName = 253

// RevokeCertificates carries out api.Client.RevokeCertificates.
func (c *Certificates) RevokeCertificates(ctx context.Context, r api.Revocation) (all []api.CertificateState, err error) {
	if r.Name == "" {
		return nil, &mesh.FieldError{Field: "name", Message: "is empty: give a host name or an app"}
	}
	revoked, err := c.manager.Revoke(ctx, acme.Revocation(r))
	for _, leaf := range revoked {
		s := leafState(leaf)
		s.Revoked = true
		all = append(all, s)
	}
	switch {
	case errors.Is(err, acme.ErrNoCertificate):
		return nil, fmt.Errorf("%w: the name %q has no ACME certificate to revoke; revoked or expired certificates are skipped, "+
			"and a custom domain keeps no previous one", api.ErrNotFound, mesh.Shorten(r.Name, maxName))
	case errors.Is(err, acme.ErrNotReplaced):
		return all, fmt.Errorf("%w: %w", api.ErrConflict, err)
	case err != nil:
		return all, unavailableError{err}
	}
	return all, nil
}

// unavailableError is an error for which the API answers that the caller should try again.
type unavailableError struct{ error }

func (unavailableError) Is(target error) bool { return target == api.ErrUnavailable }

// ReplaceAll makes the POPs replace every ordered certificate by one with a new private key. It does not wait.
func (c *Certificates) ReplaceAll(ctx context.Context) error { return c.manager.ReplaceAll(ctx) }
