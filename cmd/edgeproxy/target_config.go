package main

import (
	"slices"
	"strings"

	"github.com/edgeproxy/edgeproxy/config"
	"github.com/spf13/cobra"
)

const tokenVariable = "EDGEPROXY_API_TOKEN"

// load reads only the settings that are needed to find a POP. Other variables of the environment may
// be wrong or for another program, and must not keep the command from asking.
func (t *target) load(cmd *cobra.Command) (*config.Config, config.Problems) {
	environ := t.cli.selectEnviron("EDGEPROXY_CONFIG", "EDGEPROXY_DB_PATH", tokenVariable)
	if t.token != "" {
		environ = append(environ, tokenVariable+"="+t.token)
	}
	cfg, _, problems := config.LoadPartial(cmd.Flags(), environ, config.ReadFile)
	for i := range problems {
		if t.token != "" && problems[i].Source == tokenVariable {
			problems[i].Source = "--token"
		}
	}
	return cfg, problems
}

// config is like load, but every problem is an error.
func (t *target) config(cmd *cobra.Command) (*config.Config, error) {
	cfg, problems := t.load(cmd)
	if len(problems) > 0 {
		return nil, problems
	}
	return cfg, nil
}

// configToAsk is config for asking a running POP. It only warns of problems that cannot affect the request, because
// the POP runs on with its earlier settings, and a failed health check would restart it.
func (t *target) configToAsk(cmd *cobra.Command) (*config.Config, error) {
	cfg, problems := t.load(cmd)
	mayIgnore := cfg != nil && !slices.ContainsFunc(problems, t.affectsRequest) && t.namesPOP(cfg, problems)
	if len(problems) > 0 && !mayIgnore {
		return nil, problems
	}
	if !t.hasWarned { // some commands ask repeatedly
		for _, p := range problems {
			t.cli.printStderr("warning: ignored by this command: " + p.String())
			t.hasWarned = true
		}
	}
	return cfg, nil
}

// affectsRequest reports whether a problem is about the POP to ask or the token to send. api_addr does not count,
// because dialConfigured checks which POP answers there.
func (t *target) affectsRequest(p config.Problem) bool {
	isAboutToken := p.Key == "api_token" && !t.needsNoToken
	return p.Key == "db_path" || isAboutToken
}

// namesPOP reports whether --api, db_path or the address file in the working directory names the POP. Otherwise
// a mistake in the file could send the command to the machine's default POP.
func (t *target) namesPOP(cfg *config.Config, problems config.Problems) bool {
	if t.api != "" || cfg.Explicit("db_path") {
		return true
	}
	isMistypedDBPath := func(p config.Problem) bool { return strings.Contains(p.Hint, "db_path") } // "did you mean db_path?"
	_, err := readPop(cfg.DBPath + ".pop")
	return err == nil && !slices.ContainsFunc(problems, isMistypedDBPath)
}
