package proxy

import (
	"io"
	"net"
	"net/netip"
	"slices"
	"strconv"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/edgeproxy/edgeproxy/proxy/outcome"
	"github.com/edgeproxy/edgeproxy/proxy/route"
	"github.com/edgeproxy/edgeproxy/proxy/route/affinity"
)

// A connection is a text: ">40" and "<90" are bytes from the client and from the backend, and "wait" is five seconds.
// The last word names the side that closes first. With the first word "new" the client has an address of its own,
// and with "again" that of the last such client.
const (
	querySession = "<90 >200 <11 >30 <70 >5 client"
	loginSession = "<90 >200 <11 client"
	sshSession   = ">41 <41 >1500 <1080 >48 <500 backend"
	mailSession  = "<30 >20 <150 >30 <14 >6 <15 backend"
	webSession   = ">80 <200 >80 <200 >80 <200 client"
	redisSession = ">30 <5 >20 <9 client"
	fullAtOnce   = "<27 backend"
	fullLogin    = "<90 >200 <33 backend"
)

// play runs connections to one backend, and returns the growth of the app's counts.
func play(t *testing.T, apps *outcome.Apps, slot *route.Slot, stranger *netip.Addr, connections []string) outcome.Sample {
	before := apps.Take()["db"].Counts
	for _, text := range connections {
		c := &connInfo{service: &service{outcomes: apps.Of("db")}, peer: netip.MustParseAddrPort("192.0.2.1:1"), slot: slot, pickedAt: time.Now(), connectTime: 1}
		var in, out int64
		for word := range strings.FieldsSeq(text) {
			switch {
			case word == "new":
				*stranger = stranger.Next()
				c.peer = netip.AddrPortFrom(*stranger, 1)
			case word == "again":
				c.peer = netip.AddrPortFrom(*stranger, 1)
			case word == "wait":
				c.pickedAt = c.pickedAt.Add(-5 * time.Second)
			case word == "client", word == "backend":
				c.countEnd(endClosed, word == "backend", in, out, time.Now())
			case word[0] == '>':
				in += bytesOf(t, word)
			case word[0] == '!': // bytes from the backend that come together with its reset
				out += bytesOf(t, word)
			default:
				out += bytesOf(t, word)
				c.onBackendData(in, out)
			}
		}
	}
	after := apps.Take()["db"]
	after.Counts = after.Since(before)
	return after
}

func bytesOf(t *testing.T, word string) int64 {
	n, err := strconv.ParseInt(word[1:], 10, 64)
	if err != nil {
		t.Fatal(err)
	}
	return n
}

func TestWhichClientsAreTurnedAway(t *testing.T) {
	type connections = []string
	for name, c := range map[string]struct {
		before, then connections // 20 and 10 times
		failed       uint64
	}{
		"MariaDB has blocked the POP":         {connections{querySession}, connections{"<130 backend"}, 10},
		"its clients only logged in":          {connections{loginSession}, connections{fullAtOnce}, 10},
		"MariaDB is full":                     {connections{querySession}, connections{fullLogin}, 9},
		"it refuses strangers too":            {connections{querySession}, connections{fullLogin, "new <90 >180 <33 backend"}, 19},
		"one client in five gets in":          {connections{querySession}, connections{fullLogin, fullLogin, fullLogin, fullLogin, querySession}, 30},
		"a port monitor hides nothing":        {connections{querySession, "<90 client"}, connections{fullLogin, fullLogin, "<90 client"}, 19},
		"PostgreSQL is full":                  {connections{">8 <1 >80 <24 >60 <90 client"}, connections{">8 <1 >80 <101 backend"}, 9},
		"its clients do not ask for TLS":      {connections{">80 <24 >60 <90 client"}, connections{">80 <101 backend"}, 9},
		"Redis is full":                       {connections{redisSession}, connections{">30 <36 backend"}, 9},
		"sshd is at MaxStartups":              {connections{sshSession}, connections{">41 <22 backend"}, 9},
		"its refusal crosses the banner":      {connections{sshSession}, connections{"<22 >41 backend"}, 9},
		"its refusal comes with a reset":      {connections{sshSession}, connections{">41 !22 backend"}, 10},
		"Postfix refuses after a DNS timeout": {connections{mailSession}, connections{"wait <70 >6 backend"}, 10},
		"it refuses senders that are all new": {connections{"new " + mailSession}, connections{"new <70 backend"}, 10},

		"daytime":                               {connections{"<26 backend", "<26 client"}, connections{"<26 backend"}, 0},
		"one request for each connection":       {connections{">20 <9 client", ">20 <5000 backend"}, connections{">20 <9 backend"}, 0},
		"a login and one answer, as ever":       {connections{"<20 >30 <9 client"}, connections{"<20 >30 <9 backend"}, 0},
		"a web server ends its keep-alive":      {connections{webSession}, connections{">80 <219 backend"}, 0},
		"a health check of a web server":        {connections{webSession}, connections{">40 <83 backend"}, 0},
		"a health check of a mail server":       {connections{mailSession}, connections{"<30 >6 <15 backend"}, 0},
		"a health check logs in and out":        {connections{querySession}, connections{"<90 >200 <11 >5 backend"}, 0},
		"a health check with a user of its own": {connections{querySession}, connections{"<90 >45 <11 backend"}, 0},
		"a port monitor":                        {connections{querySession}, connections{"<90 client"}, 0},
		"idle connections are closed":           {connections{querySession}, connections{"<90 >200 <11 wait backend", "<90 wait backend"}, 0},
		"scanners send garbage":                 {connections{sshSession}, connections{"new >18 <77 backend", "new <41 >18 <36 backend", "new <41 >18 backend"}, 0},
		"a scanner tries each cipher":           {connections{">517 <3000 >80 <300 >90 <900 client"}, connections{">517 <7 backend"}, 0},
		"scanners say nothing":                  {connections{mailSession}, connections{"new <30 wait <40 backend"}, 0},
		"strangers guess passwords":             {connections{querySession}, connections{"new <90 >200 <80 backend"}, 0},
		"most senders are refused, as ever":     {connections{"new <70 backend", "new <70 backend", "new " + mailSession}, connections{"new <70 backend"}, 0},
		"a restart cuts a usual answer":         {connections{redisSession, ">30 <5 backend"}, connections{">30 <5 client", ">30 <5 backend"}, 0},
		"a restart cuts another answer":         {connections{redisSession, ">30 <7 backend"}, connections{">30 <7 client"}, 0},
		"a restart cuts a login":                {connections{querySession, "<90 >200 backend"}, connections{"<90 client", "new <90 >18 backend"}, 0},
		"the database has room again":           {connections{querySession, fullLogin}, connections{querySession, loginSession, "<90 client"}, 0},
		"an answer is as long as the refusal":   {connections{querySession, fullLogin}, connections{"<90 >200 <33 >30 <70 client"}, 0},
	} {
		t.Run(name, func(t *testing.T) {
			var apps outcome.Apps
			slot, stranger := route.NewRouter(affinity.NewAddresses(0, 0)).Slots.Get("db-1"), netip.MustParseAddr("198.51.100.0")
			play(t, &apps, slot, &stranger, slices.Repeat(c.before, 20))
			got := play(t, &apps, slot, &stranger, slices.Repeat(c.then, 10))
			served, failed, _ := got.Judge()
			if failed != c.failed || failed != got.Counts[outcome.TurnedAway] || served+failed != uint64(10*len(c.then)) {
				t.Errorf("%d clients have failed, want %d, and that each counts once: %v", failed, c.failed, got.ByName())
			}
		})
	}
}

func TestOneAddressThatGotFurtherOnceShowsNoRefusal(t *testing.T) {
	const further, refused = "<41 >18 <1080 >48 <500 client", "<41 >18 <36 backend"
	for name, c := range map[string]struct {
		before []string
		failed uint64
	}{
		"one scanner":      {[]string{further, refused}, 0},
		"a regular client": {[]string{further, further, further, refused}, 20},
		"two addresses":    {[]string{further, "new " + further, refused, "again " + refused}, 20},
	} {
		var apps outcome.Apps
		slot, stranger := route.NewRouter(affinity.NewAddresses(0, 0)).Slots.Get("db-1"), netip.MustParseAddr("198.51.100.0")
		play(t, &apps, slot, &stranger, c.before)
		got := play(t, &apps, slot, &stranger, slices.Repeat([]string{refused, "new <41 >60 <36 backend"}, 10))
		if _, failed, _ := got.Judge(); failed != c.failed {
			t.Errorf("%s: %d clients have failed, want %d: %v", name, failed, c.failed, got.ByName())
		}
	}
}

// startDatabase starts a server that greets, and answers each byte. While it is full, it refuses the first one.
func startDatabase(t *testing.T, full *atomic.Bool) netip.AddrPort {
	ln := listen(t)
	t.Cleanup(func() { ln.Close() })
	go func() {
		for c, err := ln.Accept(); err == nil; c, err = ln.Accept() {
			go func() {
				defer c.Close()
				for _, err := io.WriteString(c, "hello"); err == nil; _, err = io.WriteString(c, "ready") {
					if _, err := c.Read(make([]byte, 1)); err != nil {
						return
					} else if full.Load() {
						_, _ = io.WriteString(c, "FATAL: too many")
						return
					}
				}
			}()
		}
	}()
	return ln.Addr().(*net.TCPAddr).AddrPort()
}

// The only backend refuses each login. Its clients count as turned away, and it keeps them.
func caseTurnedAway(t *testing.T, start starter) {
	var full atomic.Bool
	r := start(t, setup{targets: []target{{id: "db", addr: startDatabase(t, &full)}}})
	visit := func(messages int) (answer string) {
		client := dial(t, r.addr)
		defer client.Close()
		for answer = readGreeting(t, client); messages > 0; messages-- {
			_, _ = io.WriteString(client, "?")
			answer = readGreeting(t, client)
		}
		if answer == "FATAL" {
			_, _ = io.Copy(io.Discard, client)
		}
		return answer
	}
	turnedAway := func() uint64 { return r.relayUnderTest.(counting).Outcomes()[""][outcome.TurnedAway] }
	for range 3 {
		visit(2)
		visit(1)
	}
	if r.waitIdle(t); turnedAway() > 0 {
		t.Fatal("clients that were served count as turned away")
	}
	full.Store(true)
	for visits := 0; visit(1) != "FATAL" || turnedAway() < 10; visits++ {
		if visits == 300 {
			t.Fatal("the clients do not count as turned away")
		}
	}
	if full.Store(false); visit(2) != "ready" || r.isAvoided("db") {
		t.Error("the backend does not get its clients back")
	}
}
