package files

import (
	"cmp"
	"context"
	"net/http"
	"net/url"
	"slices"
	"strings"
	"time"

	"al.essio.dev/pkg/shellescape"
	"github.com/edgeproxy/edgeproxy/api"
	"github.com/edgeproxy/edgeproxy/internal/human"
	"github.com/edgeproxy/edgeproxy/mesh"
	"github.com/edgeproxy/edgeproxy/mesh/httproute"
	"github.com/edgeproxy/edgeproxy/node/internal/files/fileserver"
	"github.com/edgeproxy/edgeproxy/proxy/httpmsg"
)

const (
	surveyTime = 2 * time.Second
	maxNamed   = 20 // files in one sentence
)

// SurveyPHP returns sentences about the links and .htaccess files of a PHP site of this POP.
func (s *Servers) SurveyPHP(ctx context.Context, b *mesh.Backend) (warnings, notes []string) {
	if s.checkOwn(b) != nil {
		return nil, nil
	}
	ctx, cancel := context.WithTimeout(ctx, surveyTime)
	defer cancel()
	found, hasEnded := within(surveyTime+checkTimeout, func() fileserver.Survey { return s.dirOf(b).Survey(ctx) })
	whyClosed, _ := within(checkTimeout, func() string { return s.whyClosed(b) })
	if whyClosed != "" {
		warnings = append(warnings, whyClosed)
	}
	warn := func(text string, names []string) {
		if len(names) > 0 {
			warnings = append(warnings, text+": "+human.List(names, maxNamed))
		}
	}
	warn("these links get 404; add only targets that are public to the setting php_link_roots", found.RefusedLinks)
	warn("the POP does not obey all rules of these files, so what they close may be public; "+ignoredRemedy,
		withLines(slices.Collect(s.unanswered(b, found.Ignored)), found.Ignored))
	warn("the POP does not obey all rules of these files, so their directories stay closed as their parents are; Require all granted opens one", found.FailToOpen)
	needsNoWarning := func(name string) bool {
		if name == fileserver.TopHtaccess { // the paths that routes open need no guard
			return whyClosed != "" || !s.lacksGuard(b)
		}
		return s.hasRoute(b, name)
	}
	warn("these files ask for a password or an address, so what they protect gets 404 unless its route has --user, --forward-auth, --client-ca or --allow",
		slices.DeleteFunc(found.NeedGuard, needsNoWarning))
	warn("these files cannot be read, so they close their directories; use chmod o+r", found.Unreadable)
	if found.IsPartial || !hasEnded {
		notes = append(notes, "only a part of "+b.Files+" was searched for links and .htaccess files")
	}
	return warnings, notes
}

// WhyHidden returns why a PHP site of this POP gives 404 for an escaped path, or "". rules are the routes of the request.
func (s *Servers) WhyHidden(b *mesh.Backend, path string, rules *httproute.Decision) string {
	u, err := url.ParseRequestURI(path)
	if err != nil || s.checkOwn(b) != nil {
		return ""
	}
	r := &http.Request{Method: http.MethodGet, URL: u, Header: http.Header{httpmsg.FileOpened: {rules.Opened()}, httpmsg.FileFront: {rules.FrontScript()}}}
	hasGuard := func(implied string) bool { return s.restrictAll(b, u.EscapedPath(), implied) }
	why, _ := within(checkTimeout, func() string { return s.dirOf(b).WhyHidden(r, hasGuard) })
	return why
}

// within returns the result of read, unless its file system takes longer than limit.
func within[T any](limit time.Duration, read func() T) (result T, hasEnded bool) {
	done := make(chan T, 1)
	go func() { done <- read() }()
	select {
	case result = <-done:
		return result, true
	case <-time.After(limit):
		return result, false
	}
}

// findProblem updates the problem of a port with PHP, and its ignored rules. It does not wait for the file system.
func (s *Servers) findProblem(p *port) {
	if b := p.backend.Load(); b.RunsPHP() && !p.findsProblem.Swap(true) {
		go func() {
			defer p.findsProblem.Store(false)
			p.problem.Store(s.problemOf(b))
			s.refreshIgnored(b)
		}()
	}
}

// problemOf returns why a PHP site loses all pages or some, or nil.
func (s *Servers) problemOf(b *mesh.Backend) *api.Warning {
	w := &api.Warning{App: b.App, Subject: b.ID}
	if why := s.whyClosed(b); why != "" {
		w.Severity, w.Text = api.Outage, why
		if s.dirOf(b).ClosedByTop().NeedsGuard {
			w.Command = s.guardCommands(b)
		}
		return w
	}
	if problem := s.dirOf(b).Problem(); problem != "" {
		w.Text = "backend " + b.ID + ": " + problem
		return w
	}
	return nil
}

// guardCommands returns a command for each way by which strangers reach a PHP site. It puts a password there.
func (s *Servers) guardCommands(b *mesh.Backend) string {
	_, public := s.entrancesOf(b)
	var lines []string
	for _, w := range public.OpenToStrangers() {
		pattern := cmp.Or(w.Route.Pattern.String(), "/")
		lines = append(lines, "edgeproxy "+shellescape.QuoteCommand([]string{"route", "set", w.Site.App, pattern, "--user", "NAME"}))
	}
	return strings.Join(lines, "\n")
}

// whyClosed returns a sentence if the top .htaccess of a PHP site closes that, or else "".
func (s *Servers) whyClosed(b *mesh.Backend) string {
	switch c := s.dirOf(b).ClosedByTop(); {
	case c.Reason == "":
	case c.NeedsGuard && !s.lacksGuard(b):
	case c.IsDenial && s.isAccepted(b, fileserver.TopHtaccess):
	default:
		return "backend " + b.ID + " responds with 404: in " + b.Files + ", " + c.Reason
	}
	return ""
}

// PHPProblems returns a warning for each enabled PHP site that loses pages by mistake.
func (s *Servers) PHPProblems() (all []api.Warning) {
	for _, p := range s.served.Range {
		b := p.(*port).backend.Load()
		if problem := p.(*port).problem.Load(); problem != nil && b.RunsPHP() && b.Healthy {
			all = append(all, *problem)
		}
	}
	slices.SortFunc(all, func(a, b api.Warning) int { return cmp.Compare(a.Subject, b.Subject) })
	return all
}
