package losses

import (
	"cmp"
	"maps"
	"slices"
	"time"
)

// This file notices when an app loses most of the backends that serve it.
//
//	var m losses.CapacityMonitor
//	m.Update(map[string]int{"web": 12}, now)
//	m.Update(map[string]int{"web": 1}, now.Add(time.Second))
//	losses := m.Losses()                       // web: 1 of 12 is left
//
// It only computes. The caller counts the backends, and finds out why they are gone.

const (
	// window is the time for which earlier counts matter, so that several small losses count as one.
	window = time.Minute
	// maxCapacityLossAge is the time after which a loss ends although the backends have not come back: it was probably intended.
	maxCapacityLossAge = time.Hour
	// minLost is the number of backends that must be gone if others of the app still serve. One of two
	// regions can always be switched off.
	minLost = 3
)

// Loss is an app that has lost most of its serving backends.
type Loss struct {
	App    string
	Before int // backends that served within the minute before
	Left   int // backends that serve now
	Since  time.Time
}

// CapacityMonitor remembers how many backends served each app. The zero value is ready to use. It is not safe
// for concurrent use.
type CapacityMonitor struct {
	apps   map[string]*app
	losing map[string]*app // those with a loss
}

type app struct {
	samples []sample // of the last minute, with falling counts: only the greatest later ones matter
	loss    *Loss
}

type sample struct {
	at    time.Time
	count int
}

// Update updates the losses. serving has the number of serving backends of some apps. The others keep their numbers.
func (m *CapacityMonitor) Update(serving map[string]int, now time.Time) {
	if m.apps == nil {
		m.apps, m.losing = map[string]*app{}, map[string]*app{}
	}
	counts := map[string]int{}
	for name, a := range m.losing {
		counts[name] = a.loss.Left
	}
	maps.Copy(counts, serving)
	for name, count := range counts {
		a := cmp.Or(m.apps[name], &app{})
		m.apps[name] = a
		before := a.addSample(sample{now, count})
		switch {
		case a.loss == nil:
			if isLoss(before, count) {
				a.loss = &Loss{name, before, count, now}
			}
		case !isLoss(a.loss.Before, count) || now.Sub(a.loss.Since) > maxCapacityLossAge:
			a.loss, a.samples = nil, []sample{{now, count}}
		default:
			a.loss.Left = count
		}
		delete(m.losing, name)
		if a.loss != nil {
			m.losing[name] = a
		}
		if count == 0 && a.loss == nil && before == 0 {
			delete(m.apps, name)
		}
	}
}

// addSample returns the greatest count of the last minute, the new one included.
func (a *app) addSample(s sample) int {
	if n := len(a.samples); n > 0 {
		a.samples[n-1].at = s.at // the last count has held until now
	}
	for len(a.samples) > 0 && a.samples[len(a.samples)-1].count <= s.count {
		a.samples = a.samples[:len(a.samples)-1]
	}
	a.samples = append(a.samples, s)
	for s.at.Sub(a.samples[0].at) > window {
		a.samples = a.samples[1:]
	}
	return a.samples[0].count
}

// isLoss reports whether less than a third is left, or nothing.
func isLoss(before, left int) bool {
	return before > 0 && (left == 0 || before-left >= minLost && left*3 < before)
}

// Losses returns the apps that lacked most of their backends at the last Update, sorted by name. It must not run at the
// same time as Update.
func (m *CapacityMonitor) Losses() (all []Loss) {
	for _, a := range m.losing {
		all = append(all, *a.loss)
	}
	slices.SortFunc(all, func(a, b Loss) int { return cmp.Compare(a.App, b.App) })
	return all
}
