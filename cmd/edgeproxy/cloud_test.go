package main

import (
	"encoding/base64"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/BurntSushi/toml"
	"github.com/spf13/pflag"
	"go.yaml.in/yaml/v3"

	"github.com/edgeproxy/edgeproxy/config"
)

// exampleKey stands for the cluster key that a user of the examples makes.
var exampleKey = base64.StdEncoding.EncodeToString([]byte(strings.Repeat("k", 32)))

// TestCloudInitExample: a POP accepts the files that the example writes.
func TestCloudInitExample(t *testing.T) {
	var example struct {
		Files []struct{ Path, Content string } `yaml:"write_files"`
	}
	text, err := os.ReadFile("../../deploy/cloud-init.yaml")
	if err != nil || !strings.HasPrefix(string(text), "#cloud-config\n") {
		t.Fatalf("cloud-init needs the first line #cloud-config: %v", err)
	}
	if err := yaml.Unmarshal(text, &example); err != nil {
		t.Fatal(err)
	}
	files := map[string]string{"/etc/edgeproxy/api.token": exampleKey} // runcmd writes it
	for _, f := range example.Files {
		files[f.Path] = strings.ReplaceAll(f.Content, "PASTE THE SECRET", exampleKey)
	}
	checkSettings(t, nil, []string{"EDGEPROXY_CONFIG=/etc/edgeproxy/edgeproxy.yaml"}, files, "us")
}

// TestFlyExample: a POP accepts the variables of fly.toml with the flags of start.sh.
func TestFlyExample(t *testing.T) {
	var example struct{ Env map[string]string }
	if _, err := toml.DecodeFile("../../deploy/fly/fly.toml", &example); err != nil || len(example.Env) == 0 {
		t.Fatalf("fly.toml has no variables: %v", err)
	}
	env := []string{"EDGEPROXY_CLUSTER_KEY=" + exampleKey}
	for name, value := range example.Env {
		if !slices.Contains(variableSurface(t).lines, name) {
			t.Errorf("%s does not exist", name)
		}
		env = append(env, name+"="+value)
	}
	cfg := checkSettings(t, flagsOfFlyScript(t), env, nil, "eu-fra")
	if cfg.NodeID != "" {
		t.Errorf("the example names the POP %s, which replaces the name on its volume", cfg.NodeID)
	}
}

// flagsOfFlyScript runs start.sh with an edgeproxy that prints its arguments.
func flagsOfFlyScript(t *testing.T) []string {
	t.Helper()
	dir := t.TempDir()
	if err := os.WriteFile(filepath.Join(dir, "edgeproxy"), []byte("#!/bin/sh\necho \"$@\"\n"), 0o755); err != nil {
		t.Fatal(err)
	}
	script := exec.Command("sh", "../../deploy/fly/start.sh")
	script.Env = []string{"PATH=" + dir, "FLY_REGION=fra", "FLY_MACHINE_ID=148e21ea7e1089", "FLY_PRIVATE_IP=fdaa:0:1::2"}
	out, err := script.CombinedOutput()
	flags, ok := strings.CutPrefix(string(out), "serve ")
	if err != nil || !ok {
		t.Fatalf("start.sh: %v: %s", err, out)
	}
	return strings.Fields(flags)
}

// checkSettings returns the settings. It fails unless they load without a warning, and give the POP this region.
func checkSettings(t *testing.T, args, env []string, files map[string]string, region string) *config.Config {
	t.Helper()
	flags := pflag.NewFlagSet("serve", pflag.ContinueOnError)
	config.AddFlags(flags)
	if err := flags.Parse(args); err != nil {
		t.Fatal(err)
	}
	cfg, warnings, err := config.Load(flags, env, func(name string) ([]byte, error) {
		if content, ok := files[name]; ok {
			return []byte(content), nil
		}
		return nil, fmt.Errorf("the example does not write %s", name)
	})
	if err != nil || len(warnings) > 0 {
		t.Fatalf("%v; warnings: %q", err, warnings)
	}
	if cfg.Region != region {
		t.Errorf("the region is %s, want %s", cfg.Region, region)
	}
	return cfg
}
