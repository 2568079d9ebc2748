package services

import (
	"cmp"
	"errors"
	"fmt"
	"net/url"
	"reflect"
	"slices"
	"strings"

	"github.com/edgeproxy/edgeproxy/api"
	"github.com/edgeproxy/edgeproxy/crdt/sqlite"
	"github.com/edgeproxy/edgeproxy/internal/force"
	"github.com/edgeproxy/edgeproxy/internal/human"
	"github.com/edgeproxy/edgeproxy/mesh"
	"github.com/edgeproxy/edgeproxy/mesh/dispatch"
	"github.com/edgeproxy/edgeproxy/mesh/httproute"
	"github.com/edgeproxy/edgeproxy/mesh/schema"
	"github.com/edgeproxy/edgeproxy/node/internal/tables"
)

// routesAfter returns the routes of an app after a patch. It reads them in the transaction, so that two changes at
// one POP do not lose each other.
func routesAfter(tx *sqlite.Tx, app string, set api.ServicePatch) (list httproute.List, err error) {
	if set.Routes != nil {
		list, err = httproute.FromMap(list.WithOwnApp(app, *set.Routes))
	} else if list, err = storedRoutes(tx, app); err != nil && set.ChangeRoutes == nil {
		return nil, nil // the app is closed, and its other options can still be changed
	}
	if err == nil && set.ChangeRoutes != nil {
		list, err = list.Change(list.WithOwnApp(app, *set.ChangeRoutes))
	}
	if err != nil {
		return nil, &mesh.FieldError{Field: "routes", Message: err.Error()}
	}
	return list, nil
}

func storedRoutes(tx *sqlite.Tx, app string) (httproute.List, error) {
	row, found, err := tx.Get(sqlite.Options, schema.OptionID(sqlite.Services.Name, app, "restrict_routes"))
	if err != nil || !found || row[1] == nil {
		return nil, err
	}
	list, err := httproute.Parse(fmt.Sprintf("%s", row[1])) // text or a blob
	if err != nil {
		return nil, fmt.Errorf(`this POP cannot use the stored routes (%w); replace them with "edgeproxy apply", or with "edgeproxy route remove --all"`, err)
	}
	return list, nil
}

// markTargets gives each new target without a listener a service with the option routed. So no default listener
// offers the target, also at a POP that does not have the site's routes yet.
func (s Services) markTargets(tx *sqlite.Tx, service *mesh.Service) error {
	for _, app := range UnmarkedTargets(service, s.Router.Snapshot().Service) {
		if err := markRouted(tx, app); err != nil {
			return err
		}
	}
	return nil
}

// markRouted gives an app the option routed, and a service if it has none.
func markRouted(tx *sqlite.Tx, app string) error {
	change := tables.OptionChange{Values: map[string]any{"routed": true}}
	return cmp.Or(tables.PutOptions(tx, sqlite.Services, app, change), tx.Put(sqlite.Services, app, map[string]any{}))
}

// unmarkFormerTargets deletes the services that markTargets has made for apps that no route names any more, such as
// a misspelled one. An app with backends or further options keeps its service.
func (s Services) unmarkFormerTargets(tx *sqlite.Tx, old, service *mesh.Service) error {
	snap := s.Router.Snapshot()
	unused := slices.DeleteFunc(old.Routes.Targets(), func(app string) bool {
		isNamed := slices.Contains(service.Routes.Targets(), app) || snap.NamedBy[app] != "" ||
			slices.ContainsFunc(dispatch.RoutedFrom(snap, app), func(site string) bool { return site != service.App })
		return isNamed || !reflect.DeepEqual(Row(new(snap.Service(app))), Row(&mesh.Service{App: app, Mode: mesh.TCP, Routed: true}))
	})
	for b := range snap.OfApp(slices.Clone(unused)...) {
		unused = slices.DeleteFunc(unused, func(app string) bool { return app == b.App })
	}
	for _, app := range unused {
		if _, err := deleteRows(tx, app); err != nil {
			return err
		}
	}
	return nil
}

// keepMark adds the option routed to the values of a patch that leaves a target without a listener.
func (s Services) keepMark(old, service *mesh.Service, set api.ServicePatch, values map[string]any) error {
	if len(service.Listen) > 0 || *cmp.Or(set.Private, &old.Private) || *cmp.Or(set.Routed, &old.Routed) {
		return nil
	}
	err := s.checkNotTarget(service.App)
	if err != nil && set.Routed == nil {
		values["routed"], err = true, nil
	}
	return err
}

// checkNotTarget returns an error if a route of another service names the app.
func (s Services) checkNotTarget(app string) error {
	if sites := dispatch.RoutedFrom(s.Router.Snapshot(), app); len(sites) > 0 {
		return fmt.Errorf(`%w: a route of %s leads to app %s; remove that route first, "edgeproxy route list" shows it`, api.ErrConflict, sites[0], app)
	}
	return nil
}

// UnmarkedTargets returns the targets of a service's routes that need the option routed and lack it.
func UnmarkedTargets(service *mesh.Service, serviceOf func(app string) mesh.Service) []string {
	return slices.DeleteFunc(service.Routes.Targets(), func(app string) bool {
		target := serviceOf(app)
		return app == service.App || target.Routed || target.Private || len(target.Listen) > 0
	})
}

var errLoginWithoutTLS = force.WithRemedy(
	errors.New("without TLS anybody on the way can read the passwords and login cookies, and no client can send a certificate"),
	": use a service with TLS and without --plain serve; --user and --forward-auth also work with --force if another proxy ends TLS")

// CheckRoutes returns an error if the routes or the maintenance of a service do not fit its other options.
// old is the service before the change.
func CheckRoutes(old, service *mesh.Service, forced force.Flag) error {
	var err error
	switch {
	case service.HTTP == "" && service.NeedsHTTP() && old.NeedsHTTP() && old.HTTP != "":
		return &mesh.FieldError{Field: "http", Message: "must stay on while the service has routes or is in maintenance: remove those first"}
	case inherits(service) && service.Maintenance && !old.Maintenance:
		return &mesh.FieldError{Field: "maintenance", Message: "needs --http, with which a target inherits fewer options; " +
			"or give its route --status 503, and --to again afterwards"}
	case service.HTTP == "" && service.Maintenance && !old.Maintenance:
		return &mesh.FieldError{Field: "maintenance", Message: "needs --http"}
	case service.HTTP == "" && len(service.Routes) > 0 && service.Routes.String() != old.Routes.String():
		err = errors.New("routes need a service with --website or --http")
	case hasLoginWithoutTLS(service) && !hasLoginWithoutTLS(old):
		err = forced.Lift(errLoginWithoutTLS)
	}
	if err == nil && service.Routes.String() != old.Routes.String() {
		err = checkLoops(service)
	}
	if err != nil {
		return &mesh.FieldError{Field: "routes", Message: err.Error()}
	}
	return nil
}

// CheckExceptions returns an error if an exception from a rate limit comes to cover a login too.
func CheckExceptions(old, service *mesh.Service, forced force.Flag) error {
	for _, r := range service.Routes {
		if clients := r.AccidentalExceptions(old.Routes.Find(r.Pattern)); clients != nil {
			const remedy = "; remove the exception, or give --force if they need no login"
			refusal := &mesh.FieldError{Field: "routes", Message: fmt.Sprintf("clients from %s would skip the login of the route %s, "+
				"because one exception covers its rate limit and its login%s", human.List(clients, 5), r.Pattern, remedy)}
			if err := forced.Lift(force.MarkRemedy(refusal, remedy)); err != nil {
				return err
			}
		}
	}
	return nil
}

func hasLoginWithoutTLS(s *mesh.Service) bool {
	asks := func(r httproute.Route) bool { return r.Has(httproute.LogsIn) }
	return (!s.Mode.TLS() || s.ServePlain) && slices.ContainsFunc(s.Routes, asks)
}

// checkLoops returns an error if a redirect leads to a place for which the same route redirects again.
func checkLoops(s *mesh.Service) error {
	table := httproute.NewTable(s.Routes)
	for _, r := range s.Routes {
		to, err := url.Parse(r.Value("redirect"))
		if err != nil || r.Value("redirect") == "" || r.Value("redirect") == httproute.Off {
			continue
		}
		host := strings.ToLower(to.Hostname())
		staysHere := host == "" || to.Scheme == "https" && to.Port() == "" && slices.Contains(s.SNI, host)
		next := table.Match(cmp.Or(host, r.Host), cmp.Or(to.EscapedPath(), "/"))
		if staysHere && next.Redirect == r.Value("redirect") && next.Prefix == strings.TrimSuffix(r.Path, "/") {
			return fmt.Errorf("route %s also matches the URL that it redirects to, so browsers would loop: give the route a host, or --exact", r.Pattern)
		}
	}
	return nil
}
