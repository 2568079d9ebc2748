package main

import (
	"github.com/edgeproxy/edgeproxy/api"
	"github.com/edgeproxy/edgeproxy/cmd/edgeproxy/internal/setup"
	"github.com/edgeproxy/edgeproxy/config"
)

// tokens returns the token that a flag or the variable gives, and where a client looks without one.
// The api_token of a file comes last, because any user can listen at the port of a stopped POP.
func (t *target) tokens(cfg *config.Config) (given string, local api.LocalTokens) {
	if t.token != "" || t.cli.env(tokenVariable) != "" {
		return string(cfg.APIToken), local
	}
	return "", localTokens(cfg)
}

// localTokens returns the tokens of the POP with these settings, and the run token of this machine's service.
func localTokens(cfg *config.Config) api.LocalTokens {
	return api.LocalTokens{Databases: append(setup.ServiceDatabases(), cfg.DBPath), Fallback: string(cfg.APIToken)}
}
