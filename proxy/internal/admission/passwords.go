package admission

import (
	"context"
	"crypto/hmac"
	"crypto/rand"
	"crypto/sha256"
	"errors"
	"net/netip"
	"strings"
	"sync"
	"time"

	"golang.org/x/crypto/bcrypt"
)

// This file checks the passwords of routes.
//
// A check takes tens of milliseconds, so there is one at a time, and its result is remembered by a keyed hash.
// Each client has a few places for checks. A wrong password keeps its place for a while, which slows guessing.

// Limits. docs/reference/routes.md states them.
const (
	GuessInterval = 5 * time.Second // in which a client gets the place of one wrong password back
	clientPlaces  = 16
	maxChecks     = 64   // that wait for their turn
	maxRemembered = 8192 // entries of each map

	// wrongPause is the pause after a wrong password, as a multiple of the time of its check. So guesses take at most a
	// fifth of one core.
	wrongPause = 4
)

// ErrBusy means that the client has no place left, or that too many checks wait.
var ErrBusy = errors.New("too many passwords")

// PasswordChecker is safe for concurrent use.
type PasswordChecker struct {
	key  []byte
	turn chan struct{} // full during a check

	mu      sync.Mutex
	right   map[attempt]int    // the number of hashes that match
	wrong   map[attempt]bool   // apart from right, so that guesses displace no user
	latest  map[account]digest // the last unchecked login that IsGuess got
	checks  map[question]*check
	clients map[netip.Prefix]*client // that use a place
}

// digest is the keyed hash of a name and a password.
type digest [sha256.Size]byte

// question is what a check answers.
type question struct {
	secret digest
	hashes string
	exists bool // the user
}

// attempt is the question of a client.
type attempt struct {
	client netip.Prefix
	question
}

// account is a user of a route at one client.
type account struct {
	client       netip.Prefix
	name, hashes string
}

// Login is a client's name and password, with the hashes that they are checked against.
type Login struct {
	attempt
	Name, password string
	Hashes         []string
}

func (a attempt) ofAnyClient() attempt { return attempt{question: a.question} }
func (a attempt) atAnyRoute() attempt  { return attempt{a.client, question{secret: a.secret}} }

// check is shared by all requests with the same question, such as those of one page.
type check struct {
	client  netip.Prefix // whose place it uses
	done    chan struct{}
	matches int
}

type client struct {
	turn   chan struct{} // lets one of its checks wait for PasswordChecker.turn, so that clients take turns
	used   int           // places
	freeAt time.Time     // when its last wrong password gives its place back
}

// NewPasswordChecker returns a checker that remembers nothing yet.
func NewPasswordChecker() *PasswordChecker {
	return &PasswordChecker{key: []byte(rand.Text()), turn: make(chan struct{}, 1), right: map[attempt]int{}, wrong: map[attempt]bool{},
		latest: map[account]digest{}, checks: map[question]*check{}, clients: map[netip.Prefix]*client{}}
}

// Login prepares a check against at least one bcrypt hash. If the user does not exist, it takes as long, but nothing matches.
func (c *PasswordChecker) Login(addr netip.Addr, name, password string, hashes []string, exists bool) *Login {
	client, _ := addr.Prefix(min(addr.BitLen(), 64)) // the length is valid
	mac := hmac.New(sha256.New, c.key)
	mac.Write([]byte(name + ":" + password))
	return &Login{attempt{client, question{digest(mac.Sum(nil)), strings.Join(hashes, ""), exists}}, name, password, hashes}
}

// IsGuess reports whether a login is known to be wrong, or is unchecked and follows another password of its client
// for that user. One that is right at any route is no guess, since browsers send it to other paths too.
// IsGuess starts no check, so a client beyond a rate limit cannot try a password with it.
func (c *PasswordChecker) IsGuess(l *Login) bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	if isRight := c.right[l.atAnyRoute()] > 0; isRight || c.wrong[l.attempt] || !l.exists {
		return !isRight
	}
	user := account{l.client, l.Name, l.hashes}
	last, exists := c.latest[user]
	remember(c.latest, l.secret, user)
	return exists && last != l.secret
}

// Check returns the number of hashes that the password matches. The error is ErrBusy, or that of ctx.
func (c *PasswordChecker) Check(ctx context.Context, l *Login) (matches int, err error) {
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

// begin returns the remembered result of a login, or else its check. A client shares those of other clients only
// while a miss would cost it a place. Otherwise it could guess at full speed.
func (c *PasswordChecker) begin(l *Login) (matches int, _ *check, _ error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	from, running := c.clients[l.client], c.checks[l.question]
	isBusy := len(c.checks) >= maxChecks || from != nil && from.used >= clientPlaces
	switch {
	case c.right[l.attempt] > 0 || c.wrong[l.attempt]:
		return c.right[l.attempt], nil, nil
	case running != nil && (running.client == l.client || !isBusy):
		return 0, running, nil
	case isBusy:
		return 0, nil, ErrBusy
	case c.right[l.ofAnyClient()] > 0 || c.wrong[l.ofAnyClient()]:
		matches = c.right[l.ofAnyClient()]
		c.storeLocked(l, matches)
		return matches, nil, nil
	case from == nil:
		from = &client{turn: make(chan struct{}, 1)}
	}
	from.used++
	c.clients[l.client], c.checks[l.question] = from, &check{client: l.client, done: make(chan struct{})}
	go func() { c.end(l, from, c.compare(l, from)) }()
	return 0, c.checks[l.question], nil
}

// compare waits for its turns, and returns the number of hashes that match.
func (c *PasswordChecker) compare(l *Login, from *client) (matches int) {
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
func (c *PasswordChecker) end(l *Login, from *client, matches int) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.checks[l.question].matches = matches
	close(c.checks[l.question].done)
	delete(c.checks, l.question)
	c.storeLocked(l, matches)
	var keep time.Duration
	if matches == 0 {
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

func (c *PasswordChecker) storeLocked(l *Login, matches int) {
	if matches > 0 {
		remember(c.right, matches, l.attempt, l.ofAnyClient(), l.atAnyRoute())
	} else {
		remember(c.wrong, true, l.attempt, l.ofAnyClient())
	}
}

// remember stores a value under each key. It empties a full map first: most entries are out of use by then.
func remember[K comparable, V any](m map[K]V, value V, keys ...K) {
	if len(m) >= maxRemembered {
		clear(m)
	}
	for _, key := range keys {
		m[key] = value
	}
}
