package main

import (
	"fmt"
	"io"
	"io/fs"
	"os"
	"path"
	"regexp"
	"slices"
	"strings"
	"testing"
	"unicode"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"
)

// foreignNames look like settings or flags of edgeproxy, but belong to other programs.
var foreignNames = strings.Fields(`--network --only --scale accept_ra add_header auth_basic basic_auth close_notify channel_binding
	client_max_body_size decode_error epoll_pwait handle_errors handle_path header_up kill_timeout limit_req path_beg path_regexp
	proxy_hide_header proxy_read_timeout remote_ip request_body response_header_timeout sched_yield temp_store tls_config use_backend
	--volume expires_in file_server proxy_params real_ip_header server_name set_real_ip_from try_files
	auto_prepend_file fastcgi_pass path_end php_flag post_max_size process_control_timeout upload_max_filesize client_auth ssl_verify_client
	http_req_rate force_https internal_port prefer_instance primary_region proxy_proto replay_cache
	auto_start_machines auto_stop_machines min_machines_running`)

// TestDocs checks that the links of all pages lead somewhere, and that the commands, flags, variables,
// settings, metrics and tests in them exist.
func TestDocs(t *testing.T) {
	m := readManual(t)
	for name, p := range m.pages {
		for _, problem := range m.problems(name, p) {
			t.Errorf("%s: %s", name, problem)
		}
	}
	for file, links := range m.sourceLinks {
		for _, link := range links {
			if !m.leadsSomewhere("", link) {
				t.Errorf("%s: dead link %s", file, link)
			}
		}
	}
	for _, route := range readLines(t, releasedDir+"/routes.txt") {
		if !strings.Contains(route, "/debug/pprof/") && !strings.Contains(m.pages["docs/reference/api.md"].text, "`"+route) {
			t.Errorf("docs/reference/api.md lacks `%s`", route)
		}
	}
	for _, name := range m.missingInIndex() {
		t.Errorf("docs/README.md has no link to %s", name)
	}
	t.Run("mistakes are found", m.findsMistakes)
}

func (m *manual) findsMistakes(t *testing.T) {
	for _, text := range []string{
		"[a](gone.md)", "[a](concepts.md#gone)", "![a](images/gone.svg)", "`edgeproxy gone`", "`backend gone`", "`--gone`",
		"```sh\nsudo edgeproxy status \\\n  --weight 1\n```", "`EDGEPROXY_GONE=1`", "`drain_sec: 1`", "`edgeproxy_gone_total`",
		"`TestGone`",
	} {
		if problems := m.problems("docs/a.md", parsePage(text)); len(problems) != 1 {
			t.Errorf("%q has the problems %q, want one", text, problems)
		}
	}
}

// manual is the Markdown pages of the repository, and the names that they may use.
type manual struct {
	files       fs.FS
	pages       map[string]docPage
	sourceLinks map[string][]string // the pages that other files name
	names       map[string]bool     // flags, metrics, tests, and the words with an underscore in the program's sources
	root        *cobra.Command
}

type docPage struct {
	text                         string
	anchors, links, spans, shell []string
}

var (
	fencedBlock  = regexp.MustCompile("(?s)```(\\w*)\n(.*?)```")
	codeSpan     = regexp.MustCompile("`([^`]+)`")
	pageLink     = regexp.MustCompile(`\]\(([^):\s]+)\)`)
	notInAnchor  = regexp.MustCompile(`[^\pL\d _-]`)
	pageInText   = regexp.MustCompile(`docs/[\w/-]+\.md(#[\w-]+)?`)
	commandLine  = regexp.MustCompile(`(?:^|\$ |sudo |exec |[|;&] |\(|=\S+ )(?:\./|go run \./cmd/)?edgeproxy ([^|;&>#)]*)`)
	quoted       = regexp.MustCompile(`'[^']*'|"[^"]*"`)
	commandWord  = regexp.MustCompile(`^[a-z]+$`)
	leadingName  = regexp.MustCompile(`^(--[a-z][a-z0-9-]*|[a-z]+(?:_[a-z0-9]+)+)(?:$|[:= ])`)
	variableName = regexp.MustCompile(`EDGEPROXY_[A-Z_]*[A-Z]\b`)
	metricName   = regexp.MustCompile(`edgeproxy_[a-z_]*[a-z]\b`)
	testName     = regexp.MustCompile(`\bTest[A-Z]\w*`)
)

func readManual(t *testing.T) *manual {
	m := &manual{files: os.DirFS("../.."), pages: map[string]docPage{}, sourceLinks: map[string][]string{}, names: map[string]bool{"--help": true}}
	m.root = newRoot(&cli{stdout: io.Discard, stderr: io.Discard})
	m.root.InitDefaultHelpCmd()
	m.root.InitDefaultVersionFlag()
	commands(func(cmd *cobra.Command) {
		cmd.LocalFlags().VisitAll(func(f *pflag.Flag) { m.names["--"+f.Name] = true })
	})
	for _, line := range slices.Concat(variableSurface(t).lines, readLines(t, releasedDir+"/tables.txt")) {
		m.addWords(line)
	}
	for _, name := range foreignNames {
		m.names[name] = true
	}
	if err := fs.WalkDir(m.files, ".", m.readFile); err != nil {
		t.Fatal(err)
	}
	for _, metric := range m.pages["docs/reference/metrics.md"].tableKeys() { // TestMetricsPage writes them
		m.names[metric] = true
	}
	return m
}

func (m *manual) readFile(name string, entry fs.DirEntry, err error) error {
	if name == ".git" && entry.IsDir() || name == "dist" {
		return fs.SkipDir
	}
	kinds := []string{".md", ".go", ".yaml", ".service", ".env", ".sh"}
	if err != nil || !slices.Contains(kinds, path.Ext(name)) || name == "cmd/edgeproxy/docs_test.go" {
		return err
	}
	data, err := fs.ReadFile(m.files, name)
	if path.Ext(name) == ".md" {
		m.pages[name] = parsePage(string(data))
	} else {
		m.readSource(name, string(data))
	}
	return err
}

func (m *manual) readSource(name, text string) {
	m.sourceLinks[name] = pageInText.FindAllString(text, -1)
	if !strings.HasSuffix(name, "_test.go") {
		m.addWords(text)
		return
	}
	for _, declaration := range strings.Split(text, "\nfunc Test")[1:] {
		rest, _, _ := strings.Cut(declaration, "(")
		m.names["Test"+rest] = true
	}
}

// addWords adds the words of text that have an underscore to the known names.
func (m *manual) addWords(text string) {
	separates := func(r rune) bool { return r != '_' && !unicode.IsLetter(r) && !unicode.IsDigit(r) }
	for line := range strings.Lines(text) {
		if !strings.Contains(line, "_") {
			continue
		}
		for word := range strings.FieldsFuncSeq(line, separates) {
			m.names[word] = true
		}
	}
}

func parsePage(text string) docPage {
	p := docPage{text: text}
	for _, block := range fencedBlock.FindAllStringSubmatch(text, -1) {
		for line := range strings.Lines(strings.ReplaceAll(block[2], "\\\n", "")) {
			if block[1] == "sh" || block[1] == "console" && strings.Contains(line, "$ ") {
				p.shell = append(p.shell, strings.TrimSpace(line))
			}
		}
	}
	prose := fencedBlock.ReplaceAllString(text, "")
	for line := range strings.Lines(prose) {
		if strings.HasPrefix(line, "#") {
			heading := strings.ToLower(strings.TrimSpace(strings.TrimLeft(line, "#")))
			p.anchors = append(p.anchors, strings.ReplaceAll(notInAnchor.ReplaceAllString(heading, ""), " ", "-"))
		}
	}
	p.links, p.spans = firstGroups(pageLink, prose), firstGroups(codeSpan, prose)
	return p
}

// tableKeys returns the name that begins each table row or list item, if it is code.
func (p docPage) tableKeys() []string {
	return firstGroups(regexp.MustCompile("\n[|*] `(\\w+)[`{]"), p.text)
}

func firstGroups(re *regexp.Regexp, text string) (groups []string) {
	for _, match := range re.FindAllStringSubmatch(text, -1) {
		groups = append(groups, match[1])
	}
	return groups
}

// missingInIndex returns the pages below docs that neither the index nor the list of decisions links to.
func (m *manual) missingInIndex() (names []string) {
	linked := map[string]bool{"docs/README.md": true}
	for _, index := range []string{"docs/README.md", "docs/internals/decisions/README.md"} {
		for _, link := range m.pages[index].links {
			linked[path.Join(path.Dir(index), link)] = true
		}
	}
	for name := range m.pages {
		if strings.HasPrefix(name, "docs/") && !linked[name] {
			names = append(names, name)
		}
	}
	return names
}

func (m *manual) problems(name string, p docPage) (problems []string) {
	for _, link := range p.links {
		if !m.leadsSomewhere(name, link) {
			problems = append(problems, "dead link "+link)
		}
	}
	if name != "README.md" && !strings.HasPrefix(name, "docs/") { // the other pages are about other programs
		return problems
	}
	for _, word := range p.usedNames() {
		if !m.names[word] {
			problems = append(problems, word+" does not exist; if it belongs to another program, add it to foreignNames")
		}
	}
	for _, line := range m.usedCommands(p) {
		if err := m.checkCommand(strings.Fields(line)); err != nil {
			problems = append(problems, fmt.Sprintf("edgeproxy %s: %v", line, err))
		}
	}
	return problems
}

func (m *manual) leadsSomewhere(from, link string) bool {
	file, anchor, _ := strings.Cut(link, "#")
	if file != "" {
		from = path.Join(path.Dir(from), file)
	}
	_, err := fs.Stat(m.files, from)
	return err == nil && (anchor == "" || slices.Contains(m.pages[from].anchors, anchor))
}

func (p docPage) usedNames() []string {
	names := slices.Concat(variableName.FindAllString(p.text, -1), metricName.FindAllString(p.text, -1), testName.FindAllString(p.text, -1))
	for _, span := range p.spans {
		names = append(names, firstGroups(leadingName, span)...)
	}
	slices.Sort(names)
	return slices.Compact(names)
}

// usedCommands returns the arguments of each call of edgeproxy. In running text, a command with
// subcommands may stand without the program's name, but not by an alias, and not wg, which is a program too.
func (m *manual) usedCommands(p docPage) (lines []string) {
	for _, code := range slices.Concat(p.shell, p.spans) {
		if strings.Contains(code, "edgeproxy ") {
			lines = append(lines, firstGroups(commandLine, quoted.ReplaceAllString(code, "_"))...)
		}
	}
	for _, span := range p.spans {
		first, _, _ := strings.Cut(span, " ")
		if cmd := subcommand(m.root, first); cmd != nil && cmd.Name() == first && cmd.HasSubCommands() && first != "wg" {
			lines = append(lines, quoted.ReplaceAllString(span, "_"))
		}
	}
	return lines
}

func subcommand(parent *cobra.Command, name string) *cobra.Command {
	for _, cmd := range parent.Commands() {
		if cmd.Name() == name || cmd.HasAlias(name) {
			return cmd
		}
	}
	return nil
}

func (m *manual) checkCommand(args []string) error {
	cmd := m.root
	for ; len(args) > 0 && cmd.HasSubCommands() && commandWord.MatchString(args[0]); args = args[1:] {
		if cmd = subcommand(cmd, args[0]); cmd == nil {
			return fmt.Errorf("there is no command %q", args[0])
		}
	}
	for _, arg := range args {
		flag, _, _ := strings.Cut(arg, "=")
		if name, ok := strings.CutPrefix(flag, "--"); ok && name != "help" && name != "" && cmd.Flag(name) == nil {
			return fmt.Errorf("there is no flag %s", flag)
		}
	}
	return nil
}
