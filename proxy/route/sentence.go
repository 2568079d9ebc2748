package route

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	"github.com/edgeproxy/edgeproxy/mesh"
	"github.com/edgeproxy/edgeproxy/mesh/wake"
)

// Sentence returns the decision in words.
func (e *Explanation) Sentence() string {
	text := strings.TrimSpace(e.decision()+e.leaseSentence()+" "+e.Travel) + " " + e.Split
	if e.Answer != "" {
		text = "The POP answers with " + e.Answer + "."
	}
	if e.InDoubt {
		text = strings.TrimSpace(text) + " The GeoIP file is damaged, so rules that allow a country match no client."
	}
	return strings.TrimSpace(strings.Join(e.Conditions, " ") + " " + text)
}

// merit returns why the chosen backend comes first in its region. Quotas, a trial or a slow start can
// pass over a lower score.
func (e *Explanation) merit() string {
	i := slices.IndexFunc(e.Candidates, func(c Candidate) bool { return c.ID == e.Chosen })
	isLower := func(c Candidate) bool {
		return c.Excluded == Included && c.Region == e.Candidates[i].Region && c.Score < e.Candidates[i].Score
	}
	if i >= 0 && slices.ContainsFunc(e.Candidates, isLower) {
		return "not the lowest score, but next in turn"
	}
	return "lowest score"
}

func (e *Explanation) decision() string {
	from := fmt.Sprintf("%s (%s, region %s)", e.Client, e.Country, e.Region)
	if e.ByNetwork {
		from = fmt.Sprintf("%s (region %s by its network)", e.Client, e.Region)
	} else if e.ByNearest {
		from = fmt.Sprintf("%s (%s, near this POP, so region %s by client_region: nearest)", e.Client, e.Country, e.Region)
	} else if e.Country == "" {
		from = fmt.Sprintf("%s (country unknown, so this POP's region %s)", e.Client, e.Region)
	} else if e.Region == "" {
		from = fmt.Sprintf("%s (%s, no region)", e.Client, e.Country)
	}
	if e.Client == "0.0.0.0" { // none was named
		from = fmt.Sprintf("A client in this POP's region %s", e.Region)
	}
	which := "backend"
	if e.App != "" {
		which = fmt.Sprintf("backend of app %q", cmp.Or(e.MatchedApp, e.App))
	}
	chosen := e.Chosen
	for _, b := range e.Candidates {
		if b.ID == e.Chosen && b.Through != "" {
			chosen += " through " + b.Through
			if b.Via != "" {
				chosen += ", by a detour via " + b.Via
			}
		}
	}
	if e.Overflow != "" && e.Chosen != "" {
		return fmt.Sprintf("%s goes to %s: the nearer region %s has reached its soft limits.", from, chosen, e.Overflow)
	}
	if e.Lost != "" {
		const text = "%s goes to %s: the client used this backend before (affinity). It has lost %s, and returns if it has to wait while that is far less busy."
		return fmt.Sprintf(text, from, chosen, e.Lost)
	}
	if e.KeyLeaves != "" && e.Chosen == "" {
		return fmt.Sprintf("%s waits: its key is bound to %s, which this POP has yet to get.", from, e.KeyLeaves)
	}
	if e.KeyLeaves != "" && e.Chosen != "" {
		return fmt.Sprintf("%s goes to %s: its key is bound to %s, which takes no clients of this service, so the next backend of its hash serves it.", from, chosen, e.KeyLeaves)
	}
	switch e.Reason {
	case ReasonKey:
		return fmt.Sprintf("%s goes to %s: its key is bound to this backend.", from, chosen)
	case ReasonHash:
		if e.Match != "" {
			return fmt.Sprintf("%s goes to %s: a hash of its key or address chooses.", from, chosen)
		}
		return fmt.Sprintf("%s goes to %s: its key is not bound, so the key's hash chooses.", from, chosen)
	case ReasonAffinity:
		return fmt.Sprintf("%s goes to %s: the client used this backend before (affinity).", from, chosen)
	case ReasonClientRegion:
		return fmt.Sprintf("%s goes to %s: %s in the client's region.", from, chosen, e.merit())
	case ReasonPOPRegion:
		return fmt.Sprintf("%s goes to %s: %s in the POP's region; no backend in the client's region takes new connections.", from, chosen, e.merit())
	case ReasonOtherRegion:
		return fmt.Sprintf("%s goes to %s: %s in the other regions; no backend in the client's or the POP's region takes new connections.", from, chosen, e.merit())
	case ReasonDenied:
		if e.Rule != "" {
			return fmt.Sprintf("%s is refused by a rule: %s.", from, e.Rule)
		}
		return fmt.Sprintf("%s is refused by this POP's deny_clients or allow_clients setting.", from)
	case ReasonNone:
		if len(e.Candidates) == 0 {
			return fmt.Sprintf("%s cannot be served: there is no %s.", from, which)
		}
		if e.Split != "" && e.Candidates[0].Excluded == Closed { // Split has the cause
			return from + " cannot be served."
		}
		if sleeper := e.describeSleeper(); sleeper != "" {
			return fmt.Sprintf("%s has to wait for a %s: %s.", from, which, sleeper)
		}
		if e.Travel != "" {
			return fmt.Sprintf("%s has to wait for a %s.", from, which)
		}
		return fmt.Sprintf("%s cannot be served: no %s takes new connections.", from, which)
	}
	return fmt.Sprintf("%s goes to %s: %s.", from, chosen, e.Reason) // of a newer POP
}

// describeSleeper names the backend that starts, or else the one that a waiting client would start. It returns "" if none sleeps.
func (e *Explanation) describeSleeper() string {
	var asleep []wake.Rank
	for _, c := range e.Candidates {
		if c.Excluded == Starting {
			return c.ID + " is starting"
		}
		if c.Excluded == Asleep {
			asleep = append(asleep, wake.Rank{Weight: c.Weight, ID: c.ID})
		}
	}
	if len(asleep) > 0 {
		return slices.MinFunc(asleep, wake.Rank.Compare).ID + " is asleep, and would start"
	}
	for _, c := range e.Candidates {
		if c.LacksAgent {
			return c.ID + " is " + mesh.NoAgent + ", so the client is refused unless that agent returns in time"
		}
	}
	return ""
}
