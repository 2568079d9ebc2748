package admission_test

import (
	"fmt"
	"net/netip"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/edgeproxy/edgeproxy/proxy/internal/admission"
	"golang.org/x/crypto/bcrypt"
)

const office, stranger = "203.0.113.1", "2001:db8::1"

// site has users whose password is "secret".
type site struct {
	*admission.PasswordChecker
	t    *testing.T
	hash string
}

func withSite(t *testing.T, test func(site)) {
	hash, err := bcrypt.GenerateFromPassword([]byte("secret"), bcrypt.MinCost)
	if err != nil {
		t.Fatal(err)
	}
	synctest.Test(t, func(t *testing.T) { test(site{admission.NewPasswordChecker(), t, string(hash)}) })
}

func (s site) login(client, name, password string) *admission.Login {
	return s.Login(netip.MustParseAddr(client), name, password, []string{s.hash}, name != "nobody")
}

func (s site) expect(client, name, password string, want int, wantErr error) {
	s.t.Helper()
	if got, err := s.Check(s.t.Context(), s.login(client, name, password)); got != want || err != wantErr {
		s.t.Errorf("%s:%s from %s: %d, %v; want %d, %v", name, password, client, got, err, want, wantErr)
	}
}

func TestOfficeLogsInAtOnce(t *testing.T) {
	withSite(t, func(s site) {
		for shift := range 2 {
			var requests sync.WaitGroup
			for i := range 160 {
				requests.Go(func() { s.expect(office, fmt.Sprint(shift, i%16), "secret", 1, nil) })
			}
			requests.Wait()
			time.Sleep(time.Millisecond)
		}
	})
}

func TestGuessingIsSlowedForEachClient(t *testing.T) {
	withSite(t, func(s site) {
		s.expect(office, "team", "secret", 1, nil)
		s.expect(stranger, "guest", "secret", 1, nil)
		time.Sleep(time.Millisecond)
		var guesses sync.WaitGroup
		for i := range 16 {
			guesses.Go(func() { s.expect(stranger, "team", fmt.Sprint(i), 0, nil) })
		}
		guesses.Wait()
		s.expect("2001:db8::2", "team", "secret", 0, admission.ErrBusy) // it is remembered only for the office
		s.expect(stranger, "guest", "secret", 1, nil)
		s.expect(office, "boss", "secret", 1, nil)
		for i := range 3 {
			time.Sleep(admission.GuessInterval + time.Millisecond)
			s.expect(stranger, "team", fmt.Sprint("late ", i), 0, nil)
			s.expect(stranger, "team", "secret", 0, admission.ErrBusy)
		}
		time.Sleep(time.Hour)
		s.expect(stranger, "team", "secret", 1, nil)
	})
}

func TestScriptWithAnOldPasswordLocksNobodyOut(t *testing.T) {
	withSite(t, func(s site) {
		for range 100 {
			s.expect(office, "team", "old", 0, nil)
			s.expect(office, "nobody", "secret", 0, nil)
		}
		s.expect(office, "team", "secret", 1, nil)
	})
}

// TestManyClientsShareOneCheck: so do devices that log in at the app under the name of a route's user.
func TestManyClientsShareOneCheck(t *testing.T) {
	withSite(t, func(s site) {
		for _, password := range []string{"own", "secret"} {
			var devices sync.WaitGroup
			for i := range 250 {
				devices.Go(func() {
					s.expect(fmt.Sprint("192.0.2.", i), "team", password, map[string]int{"secret": 1}[password], nil)
				})
			}
			devices.Wait()
		}
		for i := range 16 {
			s.expect(stranger, "team", fmt.Sprint(i), 0, nil)
		}
		s.expect(stranger, "team", "own", 0, admission.ErrBusy) // or it could guess the app's password at full speed
	})
}

func TestIsGuess(t *testing.T) {
	withSite(t, func(s site) {
		s.expect(office, "team", "secret", 1, nil)
		s.expect(office, "team", "old", 0, nil)
		for i, step := range []struct {
			name, password string
			want           bool
		}{{"team", "old", true}, {"nobody", "a", true}, {"team", "a", false}, {"boss", "b", false}, {"team", "a", false},
			{"team", "b", true}, {"team", "c", true}, {"team", "secret", false}, {"boss", "secret", true}, {"boss", "secret", false}} {
			if s.IsGuess(s.login(office, step.name, step.password)) != step.want {
				s.t.Errorf("step %d: %+v", i, step)
			}
		}
	})
}
