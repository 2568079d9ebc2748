package acme

import (
	"context"
	"sync"
	"sync/atomic"
	"time"
)

// accountTask is the id of the task that makes the account. No row has it.
const accountTask = "account"

// account is the state of this POP's account at the configured authority.
type account struct {
	registering sync.Mutex // held while an account is made, because a binding may be good only once
	exists      atomic.Bool
	problem     atomic.Value // string: why makeAccount has failed

	// These are used by Run only, and by makeAccount while it runs.
	failures int64
	retryAt  time.Time
}

// needsAccount reports whether the account has to be made now, before any order: a binding can expire,
// as Google's does after 7 days.
func (m *Manager) needsAccount(now time.Time) bool {
	return m.cfg.EABKeyID != "" && m.own != nil && !m.account.exists.Load() && !now.Before(m.account.retryAt)
}

func (m *Manager) makeAccount(ctx context.Context) {
	ca := m.newAuthority(m.cfg.Directory)
	defer ca.close()
	err := m.logIn(ctx, ca)
	if err == nil || ctx.Err() != nil {
		return
	}
	a := &m.account
	a.failures++
	a.retryAt = m.mesh.Now().Add(max(retryPause(a.failures), ca.retryAfter))
	if reason := m.cfg.reason(err); a.problem.Swap(reason) != reason {
		m.log.Error().Str("reason", reason).Msg("cannot make an account at the certificate authority")
	}
}

// AccountProblem returns why a POP with an external account binding has no account, or "".
func (m *Manager) AccountProblem() string {
	if problem, failed := m.account.problem.Load().(string); failed && !m.account.exists.Load() {
		return problem
	}
	return ""
}
