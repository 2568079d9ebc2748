package main

import (
	"cmp"

	"github.com/edgeproxy/edgeproxy/api"
	"github.com/edgeproxy/edgeproxy/cmd/edgeproxy/internal/setup"
	"github.com/edgeproxy/edgeproxy/config"
)

// tokens returns the token that a flag or the variable gives, and where a client looks without one.
func (t *target) tokens(cfg *config.Config) (given string, local api.LocalTokens) {
	if t.token != "" || t.cli.env(tokenVariable) != "" {
		return string(cfg.APIToken), local
	}
	return "", localTokens(cfg, t.configuredAPI(cfg))
}

// configuredAPI returns the api_addr that a POP with these settings and the command's variables would have.
func (t *target) configuredAPI(cfg *config.Config) string {
	return cmp.Or(t.cli.env("EDGEPROXY_API_ADDR"), cfg.APIAddr)
}

// localTokens returns the tokens of this machine's service, and of the POP with these settings and this api_addr.
func localTokens(cfg *config.Config, addr string) api.LocalTokens {
	databases := append(setup.ServiceDatabases(), cfg.DBPath)
	serviceAddr, serviceToken := setup.ServiceAPI()
	service := api.SettingToken{Token: serviceToken, API: serviceAddr, Databases: databases}
	own := api.SettingToken{Token: string(cfg.APIToken), API: addr, Databases: []string{cfg.DBPath}}
	if own.Token == service.Token { // the service's file need not name its database
		own.Databases = databases
	}
	return api.LocalTokens{Databases: databases, Settings: []api.SettingToken{own, service}}
}
