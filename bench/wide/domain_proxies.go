//go:build linux

package main

import (
	"context"
	"crypto/sha256"
	"crypto/x509"
	"database/sql"
	"encoding/base64"
	"encoding/hex"
	"errors"
	"fmt"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/edgeproxy/edgeproxy/bench/internal/hosts"
	"github.com/edgeproxy/edgeproxy/crdt/sqlite"
	"github.com/edgeproxy/edgeproxy/gossip/identity"
	"github.com/edgeproxy/edgeproxy/mesh"
)

// domainProxies is a program of which three processes serve a site with custom domains, and otherHost.
type domainProxies interface {
	start(ctx context.Context, r *round, rootFile string) error
	store(ctx context.Context, r *round, certs []issued) error // as if they had been ordered
	changeRoute(ctx context.Context, r *round, i int) error
}

// popMesh is the POPs of one build.
type popMesh struct{ name, program string }

func (m popMesh) start(ctx context.Context, r *round, rootFile string) error {
	for i := range proxyCount {
		settings := []string{fmt.Sprint("NODE_ID=", popName(i)), "HTTP_ADDR=:80", "ACME_DIRECTORY=" + directory, "ACME_CA=" + rootFile}
		if i > 0 {
			settings = append(settings, "JOIN="+r.targets[0].ip)
		}
		if err := r.startPOP(ctx, m.name, m.program, settings); err != nil {
			return err
		}
	}
	site := object{"website": true, "listen": sitePort, "host": []string{siteHost, "*"}, "cert": "acme", "on_demand_tls": askPath}
	rows := object{"services": object{"web": site, "other": object{"website": true, "listen": sitePort, "host": otherHost, "to": "web"}},
		"backends": object{"web": object{"app": "web", "addr": bridgeIP + appPort}}}
	return hosts.Retry(ctx, func() error { return r.targets[0].apply(ctx, rows) }) // the option waits until all POPs know each other
}

func popName(i int) string { return fmt.Sprint("pop", i) }

func (t *target) database() string { return filepath.Join(t.Dir, "routing.db") }

// store writes the rows at the first POP in one transaction, and waits until all POPs have them.
func (popMesh) store(ctx context.Context, r *round, certs []issued) error {
	var pops []*identity.Node
	for _, t := range r.targets {
		pop, _, err := identity.LoadNode(t.database() + ".key")
		if err != nil {
			return err
		}
		pops = append(pops, pop)
	}
	inserts := make([]string, len(certs))
	err := inParallel(len(certs), func(i int) (err error) {
		inserts[i], err = insertDomain(certs[i], pops, popName(i%len(pops)))
		return err
	})
	if err != nil {
		return err
	}
	ctx, cancel := context.WithTimeout(ctx, 10*time.Minute)
	defer cancel()
	for _, t := range r.targets {
		if err := t.storeRows(ctx, inserts, len(certs)); err != nil {
			return fmt.Errorf("store the domains at %s: %w", t.ip, err)
		}
		inserts = nil
	}
	return nil
}

// storeRows runs the inserts, if there are any, and waits until the POP has the rows of n stored domains.
func (t *target) storeRows(ctx context.Context, inserts []string, n int) error {
	db, err := sql.Open(sqlite.Driver, t.database())
	if err != nil {
		return err
	}
	defer db.Close()
	db.SetMaxOpenConns(1)
	for _, statements := range slices.Concat([]string{"PRAGMA busy_timeout = 60000; BEGIN"}, inserts, []string{"COMMIT"}) {
		if _, err := db.ExecContext(ctx, statements); err != nil {
			return err
		}
	}
	const query = "SELECT min((SELECT count(*) FROM certs), (SELECT count(*) FROM cert_orders), (SELECT count(*) FROM cert_keys) / ?)"
	for count := 0; err == nil && count < n+repetitions+1; hosts.Sleep(ctx, time.Second) { // with the ordered domains and the site
		err = db.QueryRowContext(ctx, query, proxyCount).Scan(&count)
	}
	return err
}

// insertDomain returns the SQL for the rows that an order leaves.
func insertDomain(c issued, pops []*identity.Node, orderedBy string) (string, error) {
	hash := sha256.Sum256(c.leaf.RawSubjectPublicKeyInfo)
	id, key, at := mesh.CertID(c.leaf.DNSNames), hex.EncodeToString(hash[:16]), c.leaf.NotBefore
	history := mesh.CertOrders{Issued: []mesh.Issued{{At: at, Names: id, Key: key, Directory: directory}}}
	text := fmt.Sprintf(`INSERT INTO certs (id, names, chain, pop, started_ms, ended_ms, failures, renew_ms) VALUES ('%s', '%s', '%s', '%s', %d, %[5]d, 0, %d);
		INSERT INTO cert_orders (id, issued) VALUES ('%[1]s', '%[7]s');`,
		id, c.leaf.DNSNames[0], c.chain, orderedBy, at.UnixMilli(), at.Add(60*24*time.Hour).UnixMilli(), history.Columns()["issued"])
	der, err := x509.MarshalPKCS8PrivateKey(c.key)
	for i, pop := range pops {
		sealed, sealErr := identity.Seal(pop.Public(), der)
		err = errors.Join(err, sealErr)
		copyID := mesh.CertKey{Key: key, POP: popName(i)}.ID()
		text += fmt.Sprintf("INSERT INTO cert_keys (id, sealed) VALUES ('%s', '%s');", copyID, base64.StdEncoding.EncodeToString(sealed))
	}
	return text, err
}

func (popMesh) changeRoute(ctx context.Context, r *round, i int) error {
	_, err := r.targets[0].command(ctx, numbered("route set web /old# --status 410", i))
	return err
}

// caddies share one storage directory.
type caddies struct{}

const caddyDomains = `{
  "admin": {"listen": "IP` + apiPort + `"},
  "storage": {"module": "file_system", "root": "../storage"},
  "apps": {
    "tls": {
      "certificates": {"automate": ["` + siteHost + `"], "load_files": [{"certificate": "../certs/other.crt", "key": "../certs/other.key"}]},
      "disable_ocsp_stapling": true,
      "automation": {"on_demand": {"ask": "http://` + bridgeIP + appPort + askPath + `"}, "policies": [
        {"subjects": ["` + siteHost + `"], "key_type": "p384", "issuers": [ISSUER]},
        {"on_demand": true, "key_type": "p384", "issuers": [ISSUER]}]}},
    "http": {"https_port": 4443, "grace_period": "1s", "servers": {"web": {
      "listen": ["` + sitePort + `"], "protocols": ["h1", "h2"], "automatic_https": {"disable": true}, "tls_connection_policies": [{}],
      "routes": [{"handle": [{"handler": "reverse_proxy", "upstreams": [{"dial": "` + bridgeIP + appPort + `"}]}]}]}}}
  }
}`

func (caddies) start(ctx context.Context, r *round, rootFile string) error {
	issuer := fmt.Sprintf(`{"module": "acme", "ca": %q, "test_ca": %[1]q, "email": "bench@site.test", "trusted_roots_pem_files": [%q]}`, directory, rootFile)
	for range proxyCount {
		t, err := r.newTarget(caddy)
		if err != nil {
			return err
		}
		config := strings.NewReplacer("IP:", t.ip+":", "ISSUER", issuer).Replace(caddyDomains)
		if err := os.WriteFile(filepath.Join(t.Dir, "config"), []byte(config), 0o600); err != nil {
			return err
		}
		cmd := exec.Command(caddy, "run", "--config", "config")
		cmd.Env = []string{"HOME=" + t.Dir}
		if err := t.start(ctx, cmd, "/metrics"); err != nil {
			return err
		}
	}
	return nil
}

func (caddies) store(_ context.Context, r *round, certs []issued) error {
	return inParallel(len(certs), func(i int) error {
		name := domainName(i)
		base := filepath.Join(r.dir, "storage/certificates", bridgeIP+"-14000-dir", name, name)
		return errors.Join(certs[i].write(base), os.WriteFile(base+".json", fmt.Appendf(nil, `{"sans": [%q]}`, name), 0o600))
	})
}

func (caddies) changeRoute(ctx context.Context, r *round, i int) (err error) {
	route := numbered(`{"match": [{"path": ["/old#"]}], "handle": [{"handler": "static_response", "status_code": 410}]}`, i)
	for _, t := range r.targets {
		_, putErr := t.request(ctx, http.MethodPut, "/config/apps/http/servers/web/routes/0", route)
		err = errors.Join(err, putErr)
	}
	return err
}
