package main

import (
	"fmt"
	"maps"
	"os"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"
)

const commandsPage = "../../docs/reference/commands.md"

const commandsIntro = `# Commands

~serve~ runs a POP. Most other commands call the [API](api.md) of one POP. A command that changes [rows](tables.md) can run at any POP, because
the rows are replicated to all.

| task | commands |
|---|---|
| set up a POP | [init] [join] [keygen] [check] [serve] |
| publish an app | [expose] [service] [backend] [agent] [route] [cert] [cache] [dns] |
| monitor | [status] [healthcheck] [top] [watch] [alert] |
| find a fault | [requests] [explain] [probe] [query] [records] |
| control access | [client] [token] [keys] |
| save and revert | [export] [apply] [history] [undo] [backup] [restore] |
| manage the mesh | [pop] [wg] |
| other | [lab] [version] [completion] |

A command finds the POP of its machine by ~routing.db.pop~ in the current directory or beside
~EDGEPROXY_DB_PATH~, or else at the API of the package's service, ~127.0.0.1:8180~. In a private mesh, run it with ~sudo~.
Most commands have these flags:

| flag | meaning |
|---|---|
| ~--api HOST:PORT~ | ask another POP |
| ~--token SECRET~ | token for its API, or ~@FILE~; prefer ~EDGEPROXY_API_TOKEN~, because other users can see flags |
| ~--db FILE~ | name the database; commands that read or change rows then need no running POP |
| ~--config FILE~ | read the [settings](settings.md) from this file |
| ~--json~ | print JSON |

The exit code is 0 for success, 1 for a failure, and 2 for invalid usage or settings.
With ~--wait DURATION~, a command exits with 1 if the wait takes longer. Commands that change services, routes or client rules have that flag, and so do
~apply~, ~undo~ and ~token revoke~: they wait until [the change applies](rows.md#when-a-change-applies) at all POPs.

To turn off an option that takes no value, add ~=false~, as in ~--cache=false~. Separate the values of a list by commas.

~ls~ means ~list~, and ~rm~ means ~remove~ or ~forget~. Plurals work too, and a plural alone lists: ~edgeproxy backends~.
~members~, ~leave~ and ~upgrade~ also work without ~pop~ before them. To start, stop, restart or reload the package's POP, use
~systemctl~; for its log, ~journalctl -u edgeproxy~.

~edgeproxy COMMAND --help=all~ adds examples and details. This page is generated from it: ~go test ./cmd/edgeproxy -run TestCommandsPage -update~.
`

// topic is the page that explains a command, and the first words of the paragraphs of its help that no other page has.
type topic struct {
	link   string
	unique []string
}

// topics has the commands whose section leaves out all paragraphs but the first and the unique ones.
var topics = map[string]topic{
	"agent":         {"[Docker labels](../guides/docker.md)", []string{"If a POP does not", "Use --private", "The agent reads"}},
	"alert add":     {"[Alerts](alerts.md)", nil},
	"apply":         {"[the file's format](rows.md#the-file-of-apply-and-export)", []string{"An invalid file", "Exit codes"}},
	"backend add":   {"[Backends](backends.md), [sockets and TLS](endpoints.md) and [directories](files.md)", []string{"An address such as", "Without --region"}},
	"backend drain": {"[deploys](../guides/deploy.md)", nil},
	"backend set":   {"[Backends](backends.md)", nil},
	"cert revoke":   {"[the steps](../guides/https.md#revoke-a-certificate)", nil},
	"client list":   {"[rate limits](../guides/limits.md)", nil},
	"explain":       {"[the score](backends.md#how-a-backend-is-chosen)", []string{"The states are", "Without a running POP"}},
	"export":        {"[the file's format](rows.md#the-file-of-apply-and-export)", nil},
	"expose":        {"[HTTPS](../guides/https.md#one-command)", []string{"It waits for"}},
	"healthcheck":   {"[readiness](mesh.md#readiness)", nil},
	"init":          {"[private meshes](mesh.md#private-or-open)", []string{"With --place"}},
	"join":          {"[The mesh](mesh.md)", []string{"With --place", "The token contains"}},
	"lab":           {"[its screen](mesh.md#the-labs)", nil},
	"pop":           {"[maintenance](../guides/operate.md#take-a-machine-out-for-an-hour) and [removal](mesh.md#removing-a-pop)", nil},
	"pop forget":    {"[removing a POP](mesh.md#removing-a-pop)", nil},
	"requests":      {"[the guide](../guides/requests.md)", []string{"A time is"}},
	"restore":       {"[backups in a mesh](../guides/backup.md#return-to-a-backup)", []string{"The default is"}},
	"route set":     {"[Routes](routes.md)", []string{"--user asks"}},
	"service add":   {"[Services](services.md), [HTTP](http.md) and [health checks](backends.md#health-checks)", []string{"Services with --mode"}},
	"service list":  {"`--help` for the columns", nil},
	"service set":   {"[Services](services.md)", nil},
	"service show":  {"[targets](routes.md#targets)", nil},
	"status":        {"[the warnings](../troubleshooting.md#warnings)", []string{"Exit codes"}},
	"token":         {"[the roles](access.md#tokens)", nil},
	"top":           {"`--help` for the columns", nil},
	"watch":         {"[the events](watch.md)", nil},
	"wg peer add":   {"[gateways](wireguard.md#gateways)", nil},
}

// wholeTopics has the commands whose topic page also has the first paragraph.
var wholeTopics = []string{"token", "watch"}

// flagsInText has the flags that need no row, because the text of their section explains them.
var flagsInText = map[string][]string{
	"backend drain":  {"off", "wait"},
	"backend enable": {"wait"},
	"client list":    {"by"},
	"dns delegation": {"servers"},
	"healthcheck":    {"alive"},
	"keys remove":    {"force"},
	"keys use":       {"force"},
	"pop drain":      {"for"},
	"undo":           {"yes"},
	"wg export":      {"running"},
}

// flagsAsIn has the flags that another command's section describes, although their help has other words.
var flagsAsIn = map[string]struct {
	command string
	flags   []string
}{
	"agent":  {"backend add", []string{"app", "country", "hard", "proxy-protocol", "soft", "weight"}},
	"expose": {"backend add", []string{"spa"}},
	"join":   {"init", []string{"secure"}},
}

// indexEntry matches a command in the first table of commandsIntro.
var indexEntry = regexp.MustCompile(`\[(\w+)\] `)

// TestCommandsPage checks that the reference of commands has their help.
func TestCommandsPage(t *testing.T) {
	var sections strings.Builder
	seen := firstUses{}
	commands(func(cmd *cobra.Command) {
		if !hasSection(cmd) {
			return
		}
		if cmd.Parent() == cmd.Root() && !strings.Contains(commandsIntro, "["+cmd.Name()+"] ") {
			t.Errorf("the index in commandsIntro lacks %s", cmd.Name())
		}
		name, help := sectionName(cmd), seen.help(t, cmd)
		for _, flag := range flagsInText[name] {
			if !strings.Contains(help, "--"+flag) {
				t.Errorf("flagsInText names --%s, which the text of %s lacks", flag, name)
			}
		}
		fmt.Fprintf(&sections, "\n## %s\n\n%s%s", name, help, seen.flags(cmd))
	})
	intro := indexEntry.ReplaceAllString(commandsIntro, "[~$1~](#$1), ")
	want := strings.NewReplacer("~", "`", ", |", " |").Replace(intro) + sections.String()
	if *update {
		if err := os.WriteFile(commandsPage, []byte(want), 0o644); err != nil {
			t.Fatal(err)
		}
	}
	if got, err := os.ReadFile(commandsPage); err != nil || string(got) != want {
		t.Errorf("%s is out of date (%v): go test ./cmd/edgeproxy -run TestCommandsPage -update", commandsPage, err)
	}
}

func hasSection(cmd *cobra.Command) bool {
	return cmd.HasParent() && cmd.IsAvailableCommand() && !cmd.Parent().Hidden && cmd.Parent().Name() != "completion"
}

func sectionName(cmd *cobra.Command) string {
	return strings.TrimPrefix(cmd.CommandPath(), "edgeproxy ")
}

func sectionLink(name string) string {
	return fmt.Sprintf("[`%s`](#%s)", name, strings.ReplaceAll(name, " ", "-"))
}

func subcommandLinks(parent *cobra.Command) (links []string) {
	for _, cmd := range parent.Commands() {
		if hasSection(cmd) {
			links = append(links, strings.Replace(sectionLink(sectionName(cmd)), sectionName(parent)+" ", "", 1))
		}
	}
	return links
}

// firstUses maps each help text and each row of a flag to a link to the section that has it.
type firstUses map[string]string

// earlier returns the link to an earlier section with this text. If there is none, it records cmd and returns "".
func (u firstUses) earlier(cmd *cobra.Command, text string) string {
	link := u[text]
	if link == "" {
		u[text] = sectionLink(sectionName(cmd))
	}
	return link
}

// saidBefore removes from a help text what the page's introduction or the manual's index says.
var saidBefore = strings.NewReplacer(targetHelp, "", runningHelp, "", " (point of presence)", "", " (points of presence)", "",
	" Run it on any POP.", "")

// help returns the usage and the text of cmd, with a link in place of the text that stands elsewhere.
func (u firstUses) help(t *testing.T, cmd *cobra.Command) string {
	text := strings.TrimSpace(saidBefore.Replace(cmd.Long))
	if links := subcommandLinks(cmd); links != nil && !strings.Contains(text, "\n  ") { // without a list, it only introduces them
		return cmd.Short + ". See " + strings.Join(links, ", ") + ".\n"
	}
	link := u.earlier(cmd, text)
	if link != "" {
		text = cmd.Short + "."
	} else if topic, ok := topics[sectionName(cmd)]; ok {
		text, link = topic.shorten(t, text), topic.link
		if slices.Contains(wholeTopics, sectionName(cmd)) {
			text = cmd.Short + "."
		}
	}
	if usage := strings.TrimSuffix(cmd.UseLine(), " [flags]"); usage != cmd.CommandPath() { // the heading has the path
		text = usage + "\n\n" + text
	}
	if link != "" {
		link = "\nSee " + link + ".\n"
	}
	return "```text\n" + text + "\n```\n" + link
}

// shorten returns the first paragraph of a help text, and the unique ones.
func (p topic) shorten(t *testing.T, help string) string {
	paragraphs := strings.Split(help, "\n\n")
	text := paragraphs[0]
	for _, start := range p.unique {
		i := slices.IndexFunc(paragraphs, func(s string) bool { return strings.HasPrefix(strings.TrimSpace(s), start) })
		if i < 0 {
			t.Fatalf("topics names a paragraph %q, which this help lacks:\n%s", start, help)
		}
		text += "\n\n" + paragraphs[i]
	}
	return text
}

// flags returns a table of the flags that are new on the page, and links for the others.
func (u firstUses) flags(cmd *cobra.Command) (text string) {
	if cmd.Name() == "serve" || cmd.Name() == "check" {
		return "\nEvery [setting](settings.md#all-settings) with a flag can be given.\n"
	}
	explained := append([]string{"api", "token", "db", "config", "json", "help"}, flagsInText[sectionName(cmd)]...)
	other := flagsAsIn[sectionName(cmd)]
	shared := map[string][]string{} // names of flags by link
	cmd.LocalFlags().VisitAll(func(f *pflag.Flag) {
		confirms := f.Name == "wait" && strings.Contains(f.Usage, "the change applies") // the introduction has it
		if f.Hidden || confirms || slices.Contains(explained, f.Name) {
			return
		}
		var link string
		switch {
		case slices.Contains(other.flags, f.Name):
			link = sectionLink(other.command)
		case strings.HasPrefix(f.Name, "log-"):
			link = sectionLink("serve")
		default:
			link = u.earlier(cmd, flagRow(f))
		}
		if link != "" {
			shared[link] = append(shared[link], "`--"+f.Name+"`")
		} else {
			text += flagRow(f)
		}
	})
	if sectionName(cmd) == "service set" && text == "" {
		return "\nIt takes the flags of " + sectionLink("service add") + ".\n"
	}
	if text != "" {
		text = "\n| flag | meaning |\n|---|---|\n" + text
	}
	for _, link := range slices.Sorted(maps.Keys(shared)) {
		text += fmt.Sprintf("\nLike %s, it takes %s.\n", link, strings.Join(shared[link], ", "))
	}
	return text
}

// repeatedValue matches a clause that only names the flag's value, as ", a `name`" does. The row begins with that name.
var repeatedValue = regexp.MustCompile(", (?:an? )?`[^`]+`($|;| \\()")

func flagRow(f *pflag.Flag) string {
	escape := strings.NewReplacer("|", `\|`, "*", `\*`, "<", `\<`, "\n", " ")
	value, _ := pflag.UnquoteUsage(f)
	usage := strings.ReplaceAll(repeatedValue.ReplaceAllString(f.Usage, "$1"), "`", "")
	usage = strings.TrimSuffix(usage, "; --"+f.Name+"=false turns this off") // the introduction says all three
	usage = strings.ReplaceAll(usage, ", separated by commas", "")
	usage, _, _ = strings.Cut(usage, "; fail with exit code 1 if that takes longer")
	usage = escape.Replace(usage)
	if !slices.Contains([]string{"", "0", "0s", "false", "[]"}, f.DefValue) {
		usage += " (default `" + f.DefValue + "`)"
	}
	return fmt.Sprintf("| `%s` | %s |\n", strings.TrimSpace("--"+f.Name+" "+strings.ToUpper(escape.Replace(value))), usage)
}
