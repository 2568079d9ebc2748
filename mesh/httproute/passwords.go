package httproute

import (
	"slices"
	"strings"
)

// Users is the Proof of the setting user. It is empty if no password is right.
type Users []User

// User may log in with a password that matches all of these bcrypt hashes. Each is from one route.
type User struct {
	Name   string
	Hashes []string
}

func usersOf(r Route) Proof {
	var all Users
	for _, user := range r.Settings["user"] {
		name, hash, _ := strings.Cut(user, ":")
		all = append(all, User{name, []string{hash}})
	}
	return all
}

func (all Users) names() (names []string) {
	for _, u := range all {
		names = append(names, u.Name)
	}
	return names
}

func (Users) headers() []string { return nil }
func (Users) phrase() string    { return "with the password of " }

// Explain implements Proof.
func (Users) Explain() string { return "Requests without the password of a user get 401." }

// commonUsers returns the users that are in both lists. The result is not nil.
func commonUsers(a, b Users) Users {
	both := Users{}
	for _, u := range a {
		if i := slices.IndexFunc(b, func(other User) bool { return other.Name == u.Name }); i >= 0 {
			both = append(both, User{u.Name, slices.Concat(u.Hashes, b[i].Hashes)})
		}
	}
	return both
}

// Users returns nil if no password is needed. Only code about passwords asks this; all other code asks Has(LogsIn).
func (d *Decision) Users() Users {
	for _, l := range d.Logins {
		if users, ok := l.Proof.(Users); ok {
			return users
		}
	}
	return nil
}

// Realm returns the name under which browsers keep a password. It needs no escapes.
func (l Login) Realm() string {
	if l.from.Pattern == (Pattern{Path: "/"}) {
		return "restricted" // browsers have stored passwords under this name
	}
	return "restricted " + l.from.Pattern.String()
}

// HashesOf returns the hashes that a user has in any of the routes.
func (l List) HashesOf(name string) (all []string) {
	for _, r := range l {
		for _, user := range r.Settings["user"] {
			if other, hash, _ := strings.Cut(user, ":"); other == name && user != Off && !slices.Contains(all, hash) {
				all = append(all, hash)
			}
		}
	}
	return all
}
