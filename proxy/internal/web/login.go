package web

import (
	"crypto/hmac"
	"crypto/rand"
	"crypto/sha256"
	"fmt"
	"net/http"
	"net/netip"
	"slices"
	"sync"
	"time"

	"github.com/edgeproxy/edgeproxy/internal/routes"
	"golang.org/x/crypto/bcrypt"
)

const (
	maxPassword     = 72   // bytes; bcrypt ignores the rest
	maxChecks       = 64   // that wait for their turn
	maxClientChecks = 4    // of those, for one client
	maxKnownLogins  = 4096 // right passwords that are remembered

	// wrongPause is the pause after a wrong password, as a multiple of the time of its check. So guesses take at most a
	// fifth of one core.
	wrongPause = 4
)

// logins checks passwords. A check takes tens of milliseconds, so there is one at a time, and right passwords are
// remembered by a keyed hash.
type logins struct {
	key  string
	turn chan struct{} // full during a check

	mu       sync.Mutex
	right    map[login]bool
	checks   map[login]*check
	byClient map[netip.Prefix]int // number of checks
}

// login stands for a client's name and password, and the hash that they are checked against. If clients shared
// what is remembered, a stranger could try passwords without waiting for any check.
type login [sha256.Size]byte

// check is shared by all requests with the same login, such as those of one page.
type check struct {
	done  chan struct{}
	right bool
}

func newLogins() *logins {
	return &logins{key: rand.Text(), turn: make(chan struct{}, 1), right: map[login]bool{}, checks: map[login]*check{}, byClient: map[netip.Prefix]int{}}
}

// checkLogin returns nil if the request has the password of one of these users.
func (x *exchange) checkLogin(users []routes.User) *failure {
	name, password, ok := (&http.Request{Header: http.Header{"Authorization": x.password}}).BasicAuth()
	if !ok || len(password) > maxPassword || len(users) == 0 {
		return errLogin
	}
	i := slices.IndexFunc(users, func(u routes.User) bool { return u.Name == name })
	for _, hash := range users[max(i, 0)].Hashes { // an unknown user takes as long as a wrong password
		if f := x.awaitCheck(x.server.logins.begin(x.route.Client.Addr(), name, hash, password, i >= 0)); f != nil {
			return f
		}
	}
	return nil
}

// awaitCheck returns nil if a check finds the password right.
func (x *exchange) awaitCheck(c *check) *failure {
	if c == nil {
		return errLoginsBusy
	}
	select {
	case <-c.done:
	case <-x.ctx.Done():
		return errLogin
	}
	if !c.right {
		return errLogin
	}
	return nil
}

// passed is the check of a password that is remembered.
var passed = func() *check {
	c := &check{done: make(chan struct{}), right: true}
	close(c.done)
	return c
}()

// begin returns the check of a password, or nil if too many wait.
func (l *logins) begin(addr netip.Addr, name, hash, password string, exists bool) *check {
	client, _ := addr.Prefix(min(addr.BitLen(), 64)) // the length is valid
	mac := hmac.New(sha256.New, []byte(l.key))
	_, _ = fmt.Fprintln(mac, client, exists, hash, name+":"+password) // a hash takes everything
	id := login(mac.Sum(nil))

	l.mu.Lock()
	defer l.mu.Unlock()
	switch {
	case l.right[id]:
		return passed
	case l.checks[id] != nil:
		return l.checks[id]
	case len(l.checks) >= maxChecks || l.byClient[client] >= maxClientChecks:
		return nil
	}
	c := &check{done: make(chan struct{})}
	l.checks[id] = c
	l.byClient[client]++
	go func() {
		c.right = l.compare(hash, password, exists)
		l.end(id, client, c)
	}()
	return c
}

// compare waits for its turn, and reports whether the password is right.
func (l *logins) compare(hash, password string, exists bool) bool {
	l.turn <- struct{}{}
	began := time.Now()
	if bcrypt.CompareHashAndPassword([]byte(hash), []byte(password)) == nil && exists {
		<-l.turn
		return true
	}
	time.AfterFunc(wrongPause*time.Since(began), func() { <-l.turn })
	return false
}

func (l *logins) end(id login, client netip.Prefix, c *check) {
	defer close(c.done)
	l.mu.Lock()
	defer l.mu.Unlock()
	delete(l.checks, id)
	if l.byClient[client]--; l.byClient[client] == 0 {
		delete(l.byClient, client)
	}
	if !c.right {
		return
	}
	if len(l.right) >= maxKnownLogins { // most belong to passwords that were replaced
		clear(l.right)
	}
	l.right[id] = true
}
