// Package passwords checks the passwords of routes.
//
// A check takes tens of milliseconds, so there is one at a time, and its result is remembered by a keyed hash.
// Each client has a few places for checks. A wrong password keeps its place for a while, which slows guessing.
package passwords

import (
	"context"
	"crypto/hmac"
	"crypto/rand"
	"crypto/sha256"
	"errors"
	"fmt"
	"net/netip"
	"sync"
	"time"

	"golang.org/x/crypto/bcrypt"
)

// Limits. docs/reference/routes.md states them.
const (
	GuessInterval = 5 * time.Second // in which a client gets the place of one wrong password back
	clientPlaces  = 16
	maxChecks     = 64   // that wait for their turn
	maxRemembered = 4096 // entries of each map

	// wrongPause is the pause after a wrong password, as a multiple of the time of its check. So guesses take at most a
	// fifth of one core.
	wrongPause = 4
)

// ErrBusy means that the client has no place left, or that too many checks wait.
var ErrBusy = errors.New("too many passwords")

// Checker is safe for concurrent use.
type Checker struct {
	key  []byte
	turn chan struct{} // full during a check

	mu      sync.Mutex
	right   map[digest]int     // the number of hashes that match
	wrong   map[digest]bool    // apart from right, so that guesses displace no user
	latest  map[account]digest // the last unchecked login that IsGuess got
	checks  map[digest]*check
	clients map[netip.Prefix]*client // that use a place
}

type digest [sha256.Size]byte

// account is a user of a route at one client.
type account struct {
	client     netip.Prefix
	Name, hash string
}

// Login is a client's name and password, with the hashes that they are checked against.
type Login struct {
	account
	Hashes   []string
	password string
	exists   bool
	id       digest // of all that; if clients shared results, a stranger could guess without waiting for any check
}

// check is shared by all requests with the same login, such as those of one page.
type check struct {
	done    chan struct{}
	matches int
}

type client struct {
	turn   chan struct{} // lets one of its checks wait for Checker.turn, so that clients take turns
	used   int           // places
	freeAt time.Time     // when its last wrong password gives its place back
}

// NewChecker returns a checker that remembers nothing yet.
func NewChecker() *Checker {
	return &Checker{key: []byte(rand.Text()), turn: make(chan struct{}, 1), right: map[digest]int{}, wrong: map[digest]bool{},
		latest: map[account]digest{}, checks: map[digest]*check{}, clients: map[netip.Prefix]*client{}}
}

// Login prepares a check against at least one bcrypt hash. If the user does not exist, it takes as long, but nothing matches.
func (c *Checker) Login(addr netip.Addr, name, password string, hashes []string, exists bool) *Login {
	client, _ := addr.Prefix(min(addr.BitLen(), 64)) // the length is valid
	mac := hmac.New(sha256.New, c.key)
	_, _ = fmt.Fprintln(mac, client, exists, hashes, name+":"+password) // a hash takes everything
	return &Login{account{client, name, hashes[0]}, hashes, password, exists, digest(mac.Sum(nil))}
}

// IsGuess reports whether a login is known to be wrong, or is unchecked and follows another password of its client
// for that user. It starts no check, so a client beyond a rate limit cannot try a password with it.
func (c *Checker) IsGuess(l *Login) bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	if matches := c.right[l.id]; matches > 0 || c.wrong[l.id] || !l.exists {
		return matches < len(l.Hashes)
	}
	last, exists := c.latest[l.account]
	remember(c.latest, l.account, l.id)
	return exists && last != l.id
}

// Check returns the number of hashes that the password matches. The error is ErrBusy, or that of ctx.
func (c *Checker) Check(ctx context.Context, l *Login) (matches int, err error) {
	matches, running, err := c.begin(l)
	if running == nil {
		return matches, err
	}
	select {
	case <-running.done:
		return running.matches, nil
	case <-ctx.Done():
		return 0, ctx.Err()
	}
}

// begin returns the remembered result of a login, or else its check.
func (c *Checker) begin(l *Login) (matches int, _ *check, _ error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	from := c.clients[l.client]
	switch {
	case c.right[l.id] > 0 || c.wrong[l.id] || c.checks[l.id] != nil:
		return c.right[l.id], c.checks[l.id], nil
	case len(c.checks) >= maxChecks || from != nil && from.used >= clientPlaces:
		return 0, nil, ErrBusy
	case from == nil:
		from = &client{turn: make(chan struct{}, 1)}
	}
	from.used++
	c.clients[l.client], c.checks[l.id] = from, &check{done: make(chan struct{})}
	go func() { c.end(l, from, c.compare(l, from)) }()
	return 0, c.checks[l.id], nil
}

// compare waits for its turns, and returns the number of hashes that match.
func (c *Checker) compare(l *Login, from *client) (matches int) {
	from.turn <- struct{}{}
	defer func() { <-from.turn }()
	for _, hash := range l.Hashes {
		c.turn <- struct{}{}
		began := time.Now()
		if bcrypt.CompareHashAndPassword([]byte(hash), []byte(l.password)) == nil && l.exists {
			matches++
			<-c.turn
		} else {
			time.AfterFunc(wrongPause*time.Since(began), func() { <-c.turn })
		}
	}
	return matches
}

// end stores the result of a check, and gives its place back: for a wrong password only later.
func (c *Checker) end(l *Login, from *client, matches int) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.checks[l.id].matches = matches
	close(c.checks[l.id].done)
	delete(c.checks, l.id)
	var keep time.Duration
	if matches > 0 {
		remember(c.right, l.id, matches)
	} else {
		remember(c.wrong, l.id, true)
		keep = max(time.Until(from.freeAt), 0) + GuessInterval
		from.freeAt = time.Now().Add(keep)
	}
	time.AfterFunc(keep, func() {
		c.mu.Lock()
		defer c.mu.Unlock()
		if from.used--; from.used == 0 {
			delete(c.clients, l.client)
		}
	})
}

// remember adds an entry to a map, which it empties first if it is full. Most entries are out of use by then.
func remember[K comparable, V any](m map[K]V, key K, value V) {
	if len(m) >= maxRemembered {
		clear(m)
	}
	m[key] = value
}
