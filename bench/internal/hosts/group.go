//go:build linux

package hosts

import (
	"context"
	"crypto/rand"
	"encoding/base64"
	"errors"
	"fmt"
	"os/exec"
	"path/filepath"
	"strings"
	"sync/atomic"
	"time"

	"github.com/edgeproxy/edgeproxy/bench/internal/child"
	"golang.org/x/sys/unix"
)

var portsTaken atomic.Int32

// NewPort returns a port that no earlier call has returned.
func NewPort() int { return 4000 + int(portsTaken.Add(1)) }

// Group is the processes of one target.
type Group struct {
	Dir       string // for their files and logs
	Processes []*child.Process
}

// Start starts a command on a host.
func (g *Group) Start(h *Host, cmd *exec.Cmd) error {
	return h.Do(func() error {
		name := fmt.Sprintf("%s-%d", filepath.Base(cmd.Path), len(g.Processes))
		process, err := child.Start(name, cmd, filepath.Join(g.Dir, name+".log"))
		if err == nil {
			g.Processes = append(g.Processes, process)
		}
		return err
	})
}

// Stop kills the processes, which would otherwise wait for their last bytes on the line. It returns an error if one had
// ended by itself.
func (g *Group) Stop() (err error) {
	for _, process := range g.Processes {
		if process.Ended() {
			err = errors.Join(err, process.Stop())
			continue
		}
		_ = unix.Kill(-process.PID(), unix.SIGKILL) // its process group, for the workers of nginx
		<-process.Done()
	}
	return err
}

// POP is a POP to start, with the commands to give it.
type POP struct {
	Name     string
	Host     *Host
	Settings []string // such as "APP=web"; they replace those of StartMesh
	Commands []string
}

// StartMesh starts POPs of the program edgeproxy. They serve the certificate in certFile, unless a setting replaces CERT_DIR.
func (g *Group) StartMesh(ctx context.Context, edgeproxy, certFile string, pops []POP) error {
	secret := make([]byte, 32)
	rand.Read(secret)
	key := base64.StdEncoding.EncodeToString(secret)
	var seed string
	for _, pop := range pops {
		gossip := fmt.Sprintf("%s:%d", pop.Host.Addr, NewPort())
		env := []string{"GOMAXPROCS=2"}
		for name, value := range map[string]string{
			"NODE_ID": pop.Name, "REGION": "eu", "DB_PATH": filepath.Join(g.Dir, pop.Name+".db"), "CERT_DIR": filepath.Dir(certFile),
			"LISTEN_ADDR": "off", "HTTP_ADDR": "off", "API_ADDR": fmt.Sprintf("127.0.0.1:%d", NewPort()), "API_TOKEN": key, "CLUSTER_KEY": key,
			"JOIN": seed, "GOSSIP_ADDR": gossip, "SYNC_ADDR": fmt.Sprintf("%s:%d", pop.Host.Addr, NewPort()), "ADVERTISE_ADDR": pop.Host.Addr,
		} {
			env = append(env, "EDGEPROXY_"+name+"="+value)
		}
		for _, setting := range pop.Settings {
			env = append(env, "EDGEPROXY_"+setting)
		}
		seed = gossip
		command := func(line string) *exec.Cmd {
			cmd := exec.Command(edgeproxy, strings.Fields(line)...)
			cmd.Env = env
			return cmd
		}
		if err := g.Start(pop.Host, command("serve")); err != nil {
			return err
		}
		for _, line := range pop.Commands {
			if err := Retry(ctx, func() error { return pop.Host.Run(command(line)) }); err != nil {
				return err
			}
		}
	}
	return nil
}

// Retry calls try until it succeeds, for at most half a minute.
func Retry(ctx context.Context, try func() error) error {
	for end := time.Now().Add(30 * time.Second); ; Sleep(ctx, 50*time.Millisecond) {
		if err := try(); err == nil || time.Now().After(end) || ctx.Err() != nil {
			return err
		}
	}
}

// Sleep waits for d, or until ctx ends.
func Sleep(ctx context.Context, d time.Duration) {
	select {
	case <-time.After(d):
	case <-ctx.Done():
	}
}
