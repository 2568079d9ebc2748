//go:build linux

package main

import (
	"context"
	"crypto/sha256"
	"encoding/base64"
	"errors"
	"fmt"
	"path/filepath"
	"slices"
	"strings"

	"github.com/edgeproxy/edgeproxy/bench/internal/hosts"
)

func siteName(i int) string { return fmt.Sprintf("site%d.test", i) }

// appAddr returns one of the app's many addresses. No two backends with a different group or i share it.
func appAddr(group, i int) string {
	return fmt.Sprintf("127.%d.%d.%d%s", 10+group, i/250, i%250+1, appPort)
}

// writeCertificates writes a certificate for each site, each in the directory that dir returns.
func writeCertificates(r *round, dir func(name string) string) (err error) {
	for i := 0; i < r.size && err == nil; i++ {
		name := siteName(i)
		err = hosts.WriteCertificate(filepath.Join(dir(name), name+".pem"), name, "www."+name)
	}
	return err
}

// Each of the sites has two names, five routes, three backends and a certificate.
var sites = subject{
	prepare: func(ctx context.Context, r *round) error {
		return errors.Join(writeCertificates(r, func(string) string { return r.certDir() }), r.startHAProxyWithSites(ctx))
	},
	fill: applyAll(siteRows),
	steps: slices.Concat([]step{
		visitAll("a request to each", true),
		command("apply --dry-run", rowsFile), command("apply", rowsFile),
		command("requests", ""), command("backend set", "site2-0 --weight 1#"), command("service set", "site2 --hard 1#"),
		command("route set", "site2 /old# --status 410"), command("client deny", "192.0.2.#"), undo("route set site3 /old# --status 410"),
		command("service list", ""), command("service show", "site2"), command("route list", ""), command("backend list", ""), command("cert list", ""),
		command("explain", "--url https://site2.test"+sitePort+"/api/x"), explainByAPI, webPage,
	}, general),
}

func siteRows(n int, ip string) object {
	services, backends := object{}, object{}
	for i := range n {
		name, site, api := siteName(i), fmt.Sprint("site", i), fmt.Sprint("api", i)
		services[site] = object{"website": true, "listen": ip + sitePort, "host": []string{name, "www." + name}, "routes": object{
			"www." + name + "/": object{"redirect": "https://" + name},
			"/api":              object{"to": api},
			"/admin":            object{"allow": "10.0.0.0/8"},
			"/login":            object{"rate_limit": "10/1m", "methods": "POST"},
			"/assets":           object{"response_header": object{"Cache-Control": "max-age=3600"}},
		}}
		for group, app := range []string{site, site, api} {
			backends[fmt.Sprint(app, "-", group)] = object{"app": app, "addr": appAddr(group, i)}
		}
	}
	return object{"services": services, "backends": backends}
}

// tenants are sites that lead to the same two apps. One closes a path, which makes each of the others a bypass.
var tenants = subject{
	fill: applyAll(tenantRows),
	steps: slices.Concat([]step{
		visitAll("a request to each, after a change", false).after("route set site2 /gone# --status 410"),
		command("backend set", "shop1 --weight 1#"), command("route set", "site2 /old# --status 410"), undo("route set site3 /old# --status 410"),
		command("service list", ""), command("service show", "site2"), command("explain", "--url https://site2.test"+sitePort+"/api/x"), webPage,
	}, general),
}

func tenantRows(n int, ip string) object {
	services, backends := object{}, object{}
	for i := range n {
		routes := object{"/api": object{"to": "api"}, "/staff": object{
			"user": "staff:$2y$04$" + strings.Repeat("a", 21) + "e" + strings.Repeat("a", 31), "request_header": object{"X-User": "{user}"}}}
		if i == 0 {
			routes["/closed"] = object{"status": 410}
		}
		services[fmt.Sprint("site", i)] = object{"website": true, "listen": ip + sitePort, "host": siteName(i), "cert": "self-signed", "to": "shop", "routes": routes}
	}
	for group, app := range []string{"shop", "api"} {
		for i := range 3 {
			backends[fmt.Sprint(app, i)] = object{"app": app, "addr": appAddr(group, i)}
		}
	}
	return object{"services": services, "backends": backends}
}

// certificates are files, each in a directory of its own. There are no rows.
var certificates = subject{
	prepare: func(_ context.Context, r *round) error {
		return writeCertificates(r, func(name string) string { return filepath.Join(r.certDir(), name) })
	},
	steps: []step{command("cert list", ""), command("status", ""), scrape},
}

// withOneSite returns rows with one more site, so that commands have something to change.
func withOneSite(ip string, rows object) object {
	rows["services"] = object{"web": object{"listen": ip + sitePort}}
	rows["backends"] = object{"web1": object{"app": "web", "addr": appAddr(0, 0)}}
	return rows
}

// rules are a block list.
var rules = subject{
	fill: applyAll(func(n int, ip string) object {
		var list []object
		for i := range n {
			list = append(list, object{"action": "deny", "clients": fmt.Sprintf("%d.%d.%d.0/%d", 11+i%100, i/100%250, i/25000, 32-i%4)})
		}
		return withOneSite(ip, object{"client_rules": list})
	}),
	steps: slices.Concat([]step{
		command("apply", rowsFile), command("client deny", "192.0.2.#"), command("client rules", ""), command("backend set", "web1 --weight 1#"),
		undo("client deny 198.51.100.#"), command("explain", "203.0.113.9 --app web"),
	}, general),
}

var postToken = post("/api/v1/tokens", func(i int) string { return fmt.Sprintf(`{"name": "token%d", "role": "read"}`, i) })

var tokens = subject{
	fill: postToken.forAll(),
	steps: slices.Concat([]step{
		command("token add", "new#"), command("token list", ""), command("token revoke", "token#"), get("/api/v1/tokens"), postToken,
	}, general),
}

// records are those of a public zone.
var records = subject{
	settings: []string{"DNS_ADDR=IP:5353", "PUBLIC_ZONE=zone.test", "PUBLIC_ADDR=192.0.2.1"},
	fill: applyAll(func(n int, ip string) object {
		var list []object
		for i := range n {
			list = append(list, object{"name": fmt.Sprint("host", i), "type": "A", "value": "192.0.2.9"})
		}
		return withOneSite(ip, object{"dns_records": list})
	}),
	steps: slices.Concat([]step{
		command("apply", rowsFile), command("dns record add", "new# A 192.0.2.8"), command("dns record list", ""), command("dns record remove", "host# A"),
		undo("dns record add undone# A 192.0.2.8"), get("/api/v1/zones/records"),
	}, general),
}

var postDevice = post("/api/v1/wg/peers", func(i int) string {
	key := sha256.Sum256(fmt.Append(nil, i))
	return fmt.Sprintf(`{"name": "device%d", "region": "eu", "public_key": %q}`, i, base64.StdEncoding.EncodeToString(key[:]))
})

// devices are WireGuard peers that are no POPs. None of them is connected.
var devices = subject{
	settings: []string{"WG=netstack"},
	fill:     postDevice.forAll(),
	steps: slices.Concat([]step{
		command("wg peer add", "--name new#"), command("wg peer list", ""), command("wg peer remove", "device#"), command("wg status", ""),
		get("/api/v1/wg"), get("/api/v1/wg/peers"), postDevice,
	}, general),
}
