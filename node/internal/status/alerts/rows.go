package alerts

import (
	"cmp"
	"context"
	"crypto/rand"
	"fmt"
	"maps"
	"net/netip"
	"net/url"
	"regexp"
	"slices"
	"strings"
	"time"
	"unicode"

	"github.com/edgeproxy/edgeproxy/api"
	"github.com/edgeproxy/edgeproxy/crdt/sqlite"
	"github.com/edgeproxy/edgeproxy/internal/loops"
	"github.com/edgeproxy/edgeproxy/mesh"
	"github.com/edgeproxy/edgeproxy/node/internal/status/alerts/schedule"
)

const (
	minAfter, defaultAfter, maxAfter = 5, 60, 3600 // seconds

	maxAlerts = 16
	maxApps   = 64   // of one alert
	maxURL    = 2048 // bytes
)

var (
	validName      = regexp.MustCompile(`^\w[\w.-]{0,62}$`)
	errInvalidName = invalid("name", "use up to 63 letters, digits, dots and dashes, such as team")
)

// rows is the content of the tables alerts and alert_urls. Its maps never change.
type rows struct {
	receivers map[string]receiver // by ID
	copies    map[string][]byte   // encrypted URLs, by copyID
}

// receiver is a row of alerts.
type receiver struct {
	api.Alert
	urlID  string
	loaded time.Time // when this process first had the row
}

// id is new for an alert that was removed and added again, so that its receiver hears of open outages.
func (r receiver) id() string { return r.Name + "/" + r.urlID }

// parseReceiver replaces the missing and invalid values that SQL can write, because the alert must still be sent.
func parseReceiver(row []any) receiver {
	text := func(column string) string {
		s, _ := sqlite.Alerts.Value(row, column).(string)
		return strings.ToValidUTF8(s, "?")
	}
	after, _ := sqlite.Alerts.Value(row, "after_secs").(int64)
	r := receiver{urlID: text("url_id"), Name: text("name"), Format: cmp.Or(text("format"), "json"),
		Severity: cmp.Or(text("severity"), api.Outage), After: min(max(cmp.Or(after, defaultAfter), minAfter), maxAfter)}
	for app := range strings.SplitSeq(text("apps"), ",") {
		if app = strings.TrimSpace(app); app != "" {
			r.Apps = append(r.Apps, app)
		}
	}
	return r
}

// SetRows takes the rows of alerts and alert_urls.
func (a *Alerts) SetRows(alertRows, urlRows [][]any) {
	a.mu.Lock()
	defer a.mu.Unlock()
	if len(alertRows)+len(urlRows)+len(a.rows.receivers)+len(a.rows.copies) == 0 {
		return
	}
	next, settings := rows{map[string]receiver{}, map[string][]byte{}}, map[string]schedule.Receiver{}
	for _, row := range alertRows {
		r := parseReceiver(row)
		r.loaded = cmp.Or(a.rows.receivers[r.id()].loaded, time.Now())
		next.receivers[r.id()] = r
		settings[r.id()] = schedule.Receiver{After: time.Duration(r.After) * time.Second, Heartbeat: r.Format == heartbeat}
	}
	for _, row := range urlRows {
		id, _ := sqlite.AlertURLs.Value(row, "id").(string)
		next.copies[id], _ = sqlite.AlertURLs.Value(row, "sealed").([]byte)
	}
	a.rows = next
	a.schedule.SetReceivers(settings)
	maps.DeleteFunc(a.failures, func(id string, _ error) bool { return !a.schedule.Fails(id) })
	loops.Wake(a.rowsChanged)
	loops.Wake(a.mustStore)
}

func (a *Alerts) currentRows() rows {
	a.mu.Lock()
	defer a.mu.Unlock()
	return a.rows
}

// Alerts carries out api.Client.Alerts.
func (a *Alerts) Alerts(context.Context) (all []api.Alert, _ error) {
	ledger := a.ledger()
	for id, r := range a.currentRows().receivers {
		r.Delivered = ledger[id].Delivered
		all = append(all, r.Alert)
	}
	slices.SortFunc(all, func(a, b api.Alert) int { return cmp.Compare(a.Name, b.Name) })
	return all, nil
}

// AddAlert carries out api.Client.AddAlert.
func (a *Alerts) AddAlert(ctx context.Context, alert api.Alert) (api.Alert, error) {
	to, err := parseURL(alert.URL, a.cfg.Guard)
	if err != nil {
		return api.Alert{}, err
	}
	alert = api.Alert{Name: alert.Name, Apps: alert.Apps, Severity: cmp.Or(alert.Severity, api.Outage), After: cmp.Or(alert.After, defaultAfter),
		Format: cmp.Or(alert.Format, formatByHost[strings.ToLower(to.Hostname())], "json")}
	if err := cmp.Or(checkAlert(alert, to), checkApps(alert.Apps, a.cfg.Snapshot())); err != nil {
		return api.Alert{}, err
	}
	urlID := rand.Text()
	copies := seal(urlID, to, a.popKeys())
	return alert, a.cfg.DB.Write(ctx, func(tx *sqlite.Tx) error {
		if err := checkRoom(tx, alert.Name); err != nil {
			return err
		}
		row := map[string]any{"url_id": urlID, "format": alert.Format, "apps": strings.Join(alert.Apps, ","),
			"severity": alert.Severity, "after_secs": alert.After}
		return cmp.Or(tx.Put(sqlite.Alerts, alert.Name, row), putCopies(tx, copies))
	})
}

// invalid returns an error about a field. No message repeats a value that may be a misplaced URL.
func invalid(field, format string, args ...any) error {
	return &mesh.FieldError{Field: field, Message: fmt.Sprintf(format, args...)}
}

func parseURL(text string, guard Guard) (*url.URL, error) {
	to, err := url.Parse(text)
	switch {
	case len(text) > maxURL:
		return nil, invalid("url", "it has more than %d bytes", maxURL)
	case strings.ContainsFunc(text, unicode.IsSpace):
		return nil, invalid("url", "it has a space or several lines; give only the URL")
	case err != nil, to.Hostname() == "", to.Scheme != "https" && to.Scheme != "http":
		return nil, invalid("url", "give a whole URL that begins with https:// or http://")
	}
	if addr, err := netip.ParseAddr(to.Hostname()); err == nil && guard.Danger(addr) != "" {
		return nil, invalid("url", "%v", dangerError(guard.Danger(addr)))
	}
	return to, nil
}

func checkAlert(alert api.Alert, to *url.URL) error {
	switch {
	case !validName.MatchString(alert.Name):
		return errInvalidName
	case formats[alert.Format] == nil:
		return invalid("format", "give one of %s; Mattermost takes slack", strings.Join(slices.Sorted(maps.Keys(formats)), ", "))
	case alert.Format == "telegram" && to.Query().Get("chat_id") == "":
		return invalid("url", "for Telegram it must end with /sendMessage?chat_id=ID")
	case alert.Severity != api.Outage && alert.Severity != api.Risk:
		return invalid("severity", "give outage or risk")
	case alert.After < minAfter || alert.After > maxAfter:
		return invalid("after_secs", "give a time from 5 s to 1 h")
	case alert.Format == heartbeat && alert.Severity != api.Outage:
		return invalid("format", "a heartbeat stops only for outages; leave out --severity")
	}
	return nil
}

// checkApps returns an error if the mesh cannot report on the apps of an alert.
func checkApps(apps []string, snap *mesh.Snapshot) error {
	if len(apps) > maxApps {
		return invalid("apps", "give at most %d, or none for all apps", maxApps)
	}
	for _, app := range apps {
		hasService := slices.ContainsFunc(snap.Services, func(s mesh.Service) bool { return s.App == app })
		hasBackend := snap.Backends.HasApp(app)
		if fitsRow := app != "" && !strings.Contains(app, ","); fitsRow && (hasService || hasBackend) {
			continue
		}
		if !validName.MatchString(app) {
			app = "with such a name"
		}
		return invalid("apps", `there is no app %s; "edgeproxy service list" has the names`, app)
	}
	return nil
}

func checkRoom(tx *sqlite.Tx, name string) error {
	names, err := tx.Keys(sqlite.Alerts, "")
	switch {
	case slices.Contains(names, name):
		return fmt.Errorf("%w: the alert %s exists; to change it, remove it and add it again", api.ErrConflict, name)
	case len(names) >= maxAlerts:
		return invalid("name", "the mesh has %d alerts, which is the limit; remove one first", maxAlerts)
	}
	return err
}

func (a *Alerts) find(name string) (receiver, error) {
	for _, r := range a.currentRows().receivers {
		if r.Name == name {
			return r, nil
		}
	}
	if !validName.MatchString(name) {
		return receiver{}, errInvalidName
	}
	return receiver{}, api.NotFound("alert", name)
}

// RemoveAlert carries out api.Client.RemoveAlert.
func (a *Alerts) RemoveAlert(ctx context.Context, name string) error {
	r, err := a.find(name)
	if err != nil {
		return err
	}
	return a.cfg.DB.Write(ctx, func(tx *sqlite.Tx) error {
		copies, err := tx.Keys(sqlite.AlertURLs, copyID(r.urlID, nil))
		if err == nil {
			_, err = tx.Delete(sqlite.Alerts, name)
		}
		return cmp.Or(err, deleteCopies(tx, copies))
	})
}

// TestAlert carries out api.Client.TestAlert.
func (a *Alerts) TestAlert(ctx context.Context, name string) error {
	r, err := a.find(name)
	if err != nil {
		return err
	}
	test := schedule.Finding{Topic: schedule.NewTopic("", name), Text: "this alert works"}
	if err := a.deliver(ctx, r, []schedule.Event{{State: schedule.Test, Finding: test}}); err != nil {
		return fmt.Errorf("%w: the alert %s is not delivered: %w", api.ErrConflict, name, err)
	}
	return nil
}
