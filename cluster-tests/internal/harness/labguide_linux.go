package harness

import (
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
	"time"
)

// TestGuide runs the compose file and the sh block of docs/guides/docker.md. It replaces the images and the
// published port, and limits the agent to these containers, so that it touches nothing else on the machine.
func (l *Lab) TestGuide(t *testing.T) {
	page, err := os.ReadFile(filepath.Join(RepoRoot, "docs/guides/docker.md"))
	if err != nil {
		t.Fatal(err)
	}
	const project = labProject + "guide"
	compose, dir := strings.Join(l.compose, " "), t.TempDir()
	text := regexp.MustCompile(`edgeproxy:\d+\.\d+\.\d+`).ReplaceAllString(string(page), labImage)
	text = strings.NewReplacer(
		"image: my-app", "image: "+labImage+"\n    entrypoint: /mock-backend -port 3000",
		"agent --docker", "agent --docker --label com.docker.compose.project="+project,
		`"8000:8000"`, `"127.0.0.1::8000"`,
		"localhost:8000", "$("+compose+" port pop 8000)",
		"docker compose", compose,
	).Replace(text)
	block := func(language string) string {
		_, rest, _ := strings.Cut(text, "```"+language+"\n")
		block, _, _ := strings.Cut(rest, "```")
		return block
	}
	if err := os.WriteFile(filepath.Join(dir, "compose.yaml"), []byte(block("yaml")), 0o600); err != nil {
		t.Fatal(err)
	}
	run := func(command string) (string, error) {
		return RunTool(3*time.Minute, "", "env", "-C", dir, "COMPOSE_PROJECT_NAME="+project, "sh", "-c", command)
	}
	t.Cleanup(func() {
		if t.Failed() {
			log, _ := run(compose + " logs --tail 30")
			t.Log(log)
		}
		if _, err := run(compose + " down -v -t 0"); err != nil {
			t.Error(err)
		}
	})
	var output strings.Builder
	for command := range strings.Lines(block("sh")) {
		Eventually(t, WaitTimeout, func() error {
			out, err := run(command)
			output.WriteString(out + "\n")
			return err
		})
	}
	if !strings.Contains(output.String(), "\nBackend: mock-") {
		t.Errorf("no page of the app in:\n%s", &output)
	}
}
