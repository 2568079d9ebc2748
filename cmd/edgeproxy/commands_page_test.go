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
the rows are replicated. A loopback backend then belongs to that POP.

| task | commands |
|---|---|
| set up a POP | [init] [join] [keygen] [check] [serve] [settings] |
| publish an app | [expose] [deploy] [service] [backend] [agent] [route] [cert] [cache] [dns] |
| monitor | [status] [healthcheck] [top] [watch] [alert] |
| find a fault | [requests] [explain] [probe] [query] [records] |
| control access | [client] [token] [keys] |
| save and revert | [export] [apply] [history] [undo] [backup] [restore] |
| manage the mesh | [pop] [wg] |
| other | [lab] [version] [completion] |

A command finds the POP of its machine by ~routing.db.pop~ in the current directory or beside
~EDGEPROXY_DB_PATH~, or else at the API of the package's service, ~127.0.0.1:8180~. Run it with ~sudo~, or as the POP's user.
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

To turn off an option that takes no value, add ~=false~, as in ~--cache=false~. A flag with a plural value, such as ~NAMES~, takes commas.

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
	"agent":         {"[Docker labels](../guides/docker.md) and [backends that sleep](sleep.md)", []string{"If a POP does not", "Use --private"}},
	"alert add":     {"[Alerts](alerts.md)", nil},
	"apply":         {"[the file's format](rows.md#the-file-of-apply-and-export)", []string{"An invalid file", "Exit codes"}},
	"backend add":   {"[Backends](backends.md), [sockets and TLS](endpoints.md) and [directories](files.md)", []string{"An address such as", "Without --region"}},
	"backend drain": {"[restarts](../guides/canary.md)", nil},
	"deploy":        {"[deploys](deploy.md)", nil},
	"backend set":   {"[Backends](backends.md)", nil},
	"cert revoke":   {"[the steps](../guides/https.md#revoke-a-certificate)", nil},
	"client list":   {"[rate limits](../guides/limits.md)", nil},
	"explain":       {"[the score](backends.md#how-a-backend-is-chosen)", []string{"The states are", "Without a running POP"}},
	"export":        {"[the file's format](rows.md#the-file-of-apply-and-export)", nil},
	"expose":        {"[HTTPS](../guides/https.md#one-command)", []string{"It waits for"}},
	"healthcheck":   {"[readiness](mesh.md#readiness)", nil},
	"init":          {"[secured meshes](mesh.md#secured-or-open)", []string{"With --place"}},
	"join":          {"[The mesh](mesh.md)", []string{"With --place", "The token contains"}},
	"lab":           {"[the labs](mesh.md#the-labs), and `--help` for the steps", nil},
	"pop forget":    {"[removing a POP](mesh.md#removing-a-pop)", nil},
	"pop list":      {"`--help` for the columns", nil},
	"pop members":   {"`--help` for the columns", nil},
	"probe":         {"`--help` for the columns", nil},
	"requests":      {"[the guide](../guides/requests.md)", []string{"A time is"}},
	"restore":       {"[backups in a mesh](../guides/backup.md#return-to-a-backup)", []string{"The database is"}},
	"route set":     {"[Routes](routes.md)", []string{"--user asks"}},
	"service add":   {"[Services](services.md), [HTTP](http.md) and [health checks](health-checks.md#health-checks)", []string{"Services with --mode"}},
	"service list":  {"`--help` for the columns", nil},
	"service set":   {"[Services](services.md)", nil},
	"service show":  {"[targets](routes.md#targets)", nil},
	"status":        {"[the warnings](../troubleshooting.md#warnings)", []string{"Exit codes"}},
	"token add":     {"[the roles](access.md#tokens)", nil},
	"top":           {"`--help` for the columns", nil},
	"undo":          {"[history and undo](rows.md#history-and-undo)", nil},
	"watch":         {"[the events](watch.md)", nil},
	"wg peer add":   {"[gateways](wireguard.md#gateways)", nil},
	"wg status":     {"`--help` for the columns", nil},
}

// TestCommandsPage checks that the reference of commands has their help.
func TestCommandsPage(t *testing.T) {
	var sections strings.Builder
	intro, seen := commandsIntro, firstUses{}
	commands(func(cmd *cobra.Command) {
		if !hasSection(cmd) {
			return
		}
		name := sectionName(cmd)
		group := strings.Fields(name)[0]
		entry := "[" + group + "] "
		if !strings.Contains(commandsIntro, entry) {
			t.Errorf("the index in commandsIntro lacks %s", group)
		}
		intro = strings.Replace(intro, entry, linkTo(group, name)+", ", 1) // to the group's first section
		fmt.Fprintf(&sections, "\n## %s\n\n%s%s", name, seen.help(t, cmd), seen.flags(cmd))
	})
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

// hasSection reports whether the page describes cmd. It leaves out a group whose help only introduces its subcommands.
func hasSection(cmd *cobra.Command) bool {
	if cmd.HasSubCommands() && !slices.Contains([]string{"completion", "dns", "keys"}, cmd.Name()) {
		return false
	}
	return cmd.HasParent() && cmd.IsAvailableCommand() && !cmd.Parent().Hidden && cmd.Parent().Name() != "completion"
}

func sectionName(cmd *cobra.Command) string {
	return strings.TrimPrefix(cmd.CommandPath(), "edgeproxy ")
}

func sectionLink(name string) string {
	return linkTo(name, name)
}

func linkTo(text, section string) string {
	return fmt.Sprintf("[`%s`](#%s)", text, strings.ReplaceAll(section, " ", "-"))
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
	link := u.earlier(cmd, text)
	if link != "" {
		text = cmd.Short + "."
	} else if topic, ok := topics[sectionName(cmd)]; ok {
		text, link = topic.shorten(t, text), topic.link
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
	common := []string{"api", "token", "db", "config", "json", "help"}
	shared := map[string][]string{} // names of flags by link
	cmd.LocalFlags().VisitAll(func(f *pflag.Flag) {
		confirms := f.Name == "wait" && strings.Contains(f.Usage, "the change applies") // the introduction has it
		if f.Hidden || confirms || slices.Contains(common, f.Name) {
			return
		}
		link := sectionLink("serve")
		if !strings.HasPrefix(f.Name, "log-") {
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
	if !strings.Contains(value, "|") { // a placeholder, not the allowed values
		value = strings.ToUpper(value)
	}
	usage := strings.ReplaceAll(repeatedValue.ReplaceAllString(f.Usage, "$1"), "`", "")
	usage = strings.TrimSuffix(usage, "; --"+f.Name+"=false turns this off") // the introduction says all three
	usage = strings.ReplaceAll(usage, ", separated by commas", "")
	usage, _, _ = strings.Cut(usage, "; fail with exit code 1 if that takes longer")
	usage = escape.Replace(usage)
	if !slices.Contains([]string{"", "0", "0s", "false", "[]"}, f.DefValue) {
		usage += " (default `" + f.DefValue + "`)"
	}
	return fmt.Sprintf("| `%s` | %s |\n", strings.TrimSpace("--"+f.Name+" "+escape.Replace(value)), usage)
}
