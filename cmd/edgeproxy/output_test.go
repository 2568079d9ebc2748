package main

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"time"

	"github.com/edgeproxy/edgeproxy/api"
	"github.com/edgeproxy/edgeproxy/proxy/route"
)

// TestDoneJSON: a command that does one thing to one thing names it in JSON where
// that is asked for.
func TestDoneJSON(t *testing.T) {
	pop := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) { w.WriteHeader(http.StatusNoContent) }))
	defer pop.Close()
	for _, command := range []string{
		"backend remove", "service remove", "pop forget", "keys use", "keys remove", "wg peer remove", "records quarantine drop",
	} {
		var out bytes.Buffer
		args := append(strings.Fields(command), "x", "--json", "--api", pop.URL)
		if code := run(args, nil, &out, io.Discard, nil); code != 0 || out.String() != "[\n  \"x\"\n]\n" {
			t.Errorf("%s: exit code %d, %q", command, code, out.String())
		}
	}
}

// TestStatesAreExplained: whatever keeps a backend from connections stands in the
// help, and in colour in the tables.
func TestStatesAreExplained(t *testing.T) {
	list, explain := newBackendList(&target{}).Long, newExplain(&cli{}).Long
	for _, e := range []route.Exclusion{
		route.Unhealthy, route.Deleted, route.Draining, route.Full, route.Down, route.Ejected, route.Expired, route.Failing,
	} {
		if !strings.Contains(list, "  "+string(e)+" ") || !strings.Contains(explain, string(e)) {
			t.Errorf("the help of backend list or explain does not say what %s is", e)
		}
		if stateColours[string(e)] == 0 || exclusionColours[e] == 0 {
			t.Errorf("%s has no colour", e)
		}
	}
}

// TestDNSRefusal: who is refused is told by whom, the POP or the servers that it asks.
func TestDNSRefusal(t *testing.T) {
	for recursion, want := range map[bool]string{false: "names no server for it", true: "that answers refuses the query"} {
		err := rcodeError(dnsAnswer{Server: "192.0.2.53:53", Name: "example.com.", Rcode: "REFUSED", Recursion: recursion})
		if err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("recursion %v: %v, want %q", recursion, err, want)
		}
	}
}

// TestTableFitsTheTerminal: columns without values go first, then the longest texts are cut.
func TestTableFitsTheTerminal(t *testing.T) {
	columns := []column{{"id", false}, {"app", false}, {"connections", true}, {"country", false}}
	rows := [][]cell{
		{{text: "web-in-a-cellar-in-amsterdam"}, {text: "web"}, {text: "1200"}, {text: "-"}},
		{{text: "web-2"}, {text: "web"}, {text: "7"}, {}},
	}
	for width, want := range map[int]string{
		80: "ID                            APP  CONNECTIONS  COUNTRY\n",
		50: "ID                            APP  CONNECTIONS\n",
		40: "ID                      APP  CONNECTIONS\n",
		10: "ID        APP  CONNECTIONS\n", // narrower it says nothing
	} {
		columns, rows, _ := fitTable(columns, rows, width)
		lines := tableLines(columns, rows, false, 1000)
		if lines[0] != want {
			t.Errorf("%d columns: %q, want %q", width, lines[0], want)
		}
		for _, line := range lines[1:] {
			if n := len([]rune(line)) - 1; n > max(width, 26) {
				t.Errorf("%d columns: %q has %d", width, line, n)
			}
		}
	}
	columns[3].name, rows[1][3].text = "why", "connection refused"
	if columns, _, notes := fitTable(columns, rows, 50); len(columns) != 3 || len(notes) != 2 || notes[1] != "connection refused" {
		t.Errorf("%d columns and the notes %q, want the reasons below the rows", len(columns), notes)
	}
	if rows[0][0].text != "web-in-a-cellar-in-amsterdam" {
		t.Error("fit changed the rows that it was given")
	}
}

func TestLeaveWarnsIfTheZonesAreUnknown(t *testing.T) {
	for _, failing := range []string{"/api/v1/status", "/api/v1/zones", "/api/v1/pops"} {
		pop := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			if r.URL.Path == failing {
				w.WriteHeader(http.StatusInternalServerError)
			}
			_, _ = io.WriteString(w, "null") // if it fails, so does the command
		}))
		var errs bytes.Buffer
		code := run([]string{"pop", "leave", "--api", pop.URL}, nil, io.Discard, &errs, nil)
		if code != 0 || !strings.Contains(errs.String(), "edgeproxy dns delegation") {
			t.Errorf("%s fails: exit code %d, %q", failing, code, errs.String())
		}
		pop.Close()
	}
}

func TestCertificateWith100NamesTakesOneShortLine(t *testing.T) {
	var names []string
	for i := range 100 {
		names = append(names, fmt.Sprintf("shop%d.example.com", i))
	}
	var out bytes.Buffer
	c, now := &cli{stdout: &out}, time.Now()
	err := errors.Join(
		(&target{cli: c}).printCerts([]api.CertificateState{{Names: names, Issuer: "Let's Encrypt", NotAfter: now, NextOrder: now}}),
		c.printPairs(statusLines(api.Status{Certs: []api.Certificate{{File: "acme " + strings.Join(names, ","), Names: names}}}, now)))
	for line := range strings.Lines(out.String()) {
		if err != nil || len(line) > 81 || strings.Contains(line, "shop0") && !strings.Contains(line, "shop0.example.com,+99") {
			t.Errorf("%v: %s", err, line)
		}
	}
}

func TestCertListCutsNoNameOnATerminal(t *testing.T) {
	const long = "checkout.staging.eu-central.shop.example.com"
	for names, want := range map[string]string{
		"example.com":         "\nexample.com  Let's Encrypt  2027-01-02  now",
		long + ",www." + long: long + "\nwww." + long + "\n  authority   Let's Encrypt\n  ends        2027-01-02\n  next order  now\n",
	} {
		var out bytes.Buffer
		row := []cell{{text: names}, {text: "Let's Encrypt"}, {text: "2027-01-02"}, {text: "now"}, {}}
		if err := (&cli{stdout: &out}).printUncut(certColumns, [][]cell{row}, 80); err != nil || !strings.Contains(out.String(), want) {
			t.Errorf("%v: want %q in:\n%s", err, want, &out)
		}
	}
}

func TestSettingsCutNoValueOnATerminal(t *testing.T) {
	const networks = "192.0.2.0/25,198.51.100.0/24,203.0.113.0/24"
	var out bytes.Buffer
	row := []cell{{text: "trusted_proxies"}, {text: networks}, {text: "/etc/edgeproxy/edgeproxy.yaml"}, {text: "needed"}}
	if err := (&cli{stdout: &out}).printUncut(settingColumns, [][]cell{row}, 80); err != nil || !strings.Contains(out.String(), "  value       "+networks+"\n") {
		t.Errorf("%v: want the whole value on its own line in:\n%s", err, &out)
	}
}

func TestShortenedReplicasStillDiffer(t *testing.T) {
	if got := shortenCell("web@fdaa:0:3b99:a7b:1a2:c3d4:e5f6:2", 16); got != "web@fda…4:e5f6:2" {
		t.Errorf("got %q, want the start and the end", got)
	}
}
