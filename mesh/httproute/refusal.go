package httproute

import (
	"net/netip"
	"slices"
)

// Refusal is a reason why a request does not get to its Action.
type Refusal uint8

const (
	Admitted      Refusal = iota
	InMaintenance         // 503
	Ambiguous             // 400
	Denied                // 403
	NeedsLogin            // unless the request passes all Logins
)

// Maintenance is an app in maintenance.
type Maintenance struct {
	App    string
	Except []string // valid networks and countries that are still served
}

// Refusal returns the first reason to refuse a client, and for InMaintenance the app. closed has the apps on the
// request's way that are in maintenance. country is "" if it is unknown.
func (d *Decision) Refusal(client netip.Addr, country string, closed []Maintenance) (_ Refusal, app string) {
	for _, m := range closed {
		if !d.PassesMaintenance() && !MustParseClientSets(m.Except).Contains(client, country) {
			return InMaintenance, m.App
		}
	}
	switch {
	case d.Ambiguous:
		return Ambiguous, ""
	case !d.Allows(client, country):
		return Denied, ""
	case d.Has(LogsIn):
		return NeedsLogin, ""
	}
	return Admitted, ""
}

// PassesMaintenance reports whether the answer is a fixed 2xx, as for the health check of a load balancer.
func (d *Decision) PassesMaintenance() bool { return d.Status/100 == 2 }

// WithoutAllows returns the decision for a client that passes every allow.
func (d *Decision) WithoutAllows() *Decision {
	open := *d
	open.allows = nil
	return &open
}

// AllowsNoClient reports whether two allows of the request have no client in common.
func (d *Decision) AllowsNoClient() bool {
	for i, allow := range d.allows {
		if slices.ContainsFunc(d.allows[:i], allow.Disjoint) {
			return true
		}
	}
	return false
}
