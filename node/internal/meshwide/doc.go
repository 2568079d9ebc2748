// Package meshwide shares the state of the proxy among the POPs, because package proxy knows neither gossip nor the database.
//
// Each subject has a type, and files with its prefix:
//
//	bindings      BindingKeeper, KeySharer   the affinity of clients and of keys
//	client_rules  ClientRules                the rules that allow or deny clients
//	escrow        EscrowClient               the rights of strict limits
//	purges        Purges                     dropping cached responses everywhere
//	rate_limits   RateLimits                 the counts and bans of rate limits
//
// Package node runs their loops, and passes them the messages of other POPs.
package meshwide
