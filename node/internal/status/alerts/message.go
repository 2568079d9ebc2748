package alerts

import (
	"bytes"
	"encoding/json"
	"fmt"
	"html"
	"net/http"
	"net/url"
	"strings"

	"github.com/edgeproxy/edgeproxy/internal/human"
	"github.com/edgeproxy/edgeproxy/mesh"
	"github.com/edgeproxy/edgeproxy/node/internal/status/alerts/schedule"
)

const (
	heartbeat = "heartbeat"

	maxText  = 1800 // bytes; Discord takes 2,000 characters, the others more
	maxEvent = 1200 // bytes of that for one event
)

// message is the body of the format json. Users' programs read it.
type message struct {
	Text   string  `json:"text"`
	POP    string  `json:"pop"`
	Events []event `json:"events"`
}

type event struct {
	State    string `json:"state"`
	Severity string `json:"severity,omitempty"`
	Subject  string `json:"subject"`
	Text     string `json:"text"`
	Command  string `json:"command,omitempty"`
}

// harmless replaces what could mention somebody, or end a block of code. Mattermost cannot switch mentions off.
var harmless = strings.NewReplacer("@", "(at)", "<", "(", ">", ")", "`", "'")

func newMessage(pop string, isAlone bool, events []schedule.Event) message {
	m := message{POP: pop}
	for _, e := range events {
		if e.State == schedule.Ends {
			e.Text, e.Command = "it has been over since "+human.Time(e.LastSeen), "edgeproxy status --since 24h"
		}
		severity, subject := e.Topic.Split()
		m.Events = append(m.Events, event{State: e.State, Severity: severity, Subject: subject, Text: e.Text, Command: e.Command})
	}
	if m.Text = listEvents(m.Events) + "from POP " + harmless.Replace(pop); isAlone {
		m.Text += ", which reaches no other POP"
	}
	return m
}

func listEvents(events []event) (text string) {
	for i, e := range events {
		lines := strings.TrimSpace(fmt.Sprintf("%s %s: %s\n%s\n%s", e.Severity, e.State, e.Subject, e.Text, e.Command))
		lines = mesh.Shorten(harmless.Replace(strings.ReplaceAll(lines, "\n", "\n  ")), maxEvent)
		if len(text)+len(lines) > maxText {
			return text + fmt.Sprintf("and %d more: edgeproxy status\n", len(events)-i)
		}
		text += lines + "\n"
	}
	return text
}

// formats has a function for each format, which returns the request with a message. Chats get the text as a
// block of code, in which nothing becomes a link.
var formats = map[string]func(url.URL, message) (*http.Request, error){
	"json": func(to url.URL, m message) (*http.Request, error) { return postJSON(to, m) },
	"slack": func(to url.URL, m message) (*http.Request, error) {
		text := codeBlock(strings.ReplaceAll(m.Text, "&", "&amp;"))
		return postJSON(to, map[string]any{"text": text, "unfurl_links": false, "unfurl_media": false})
	},
	"discord": func(to url.URL, m message) (*http.Request, error) {
		query := to.Query()
		query.Set("wait", "true") // otherwise a lost message is no error
		to.RawQuery = query.Encode()
		return postJSON(to, map[string]any{"content": codeBlock(m.Text), "allowed_mentions": map[string]any{"parse": []string{}}})
	},
	"telegram": func(to url.URL, m message) (*http.Request, error) {
		text := "<pre>" + html.EscapeString(m.Text) + "</pre>"
		return postJSON(to, map[string]any{"chat_id": to.Query().Get("chat_id"), "parse_mode": "HTML", "text": text})
	},
	"ntfy": func(to url.URL, m message) (*http.Request, error) {
		return post(to, "text/plain; charset=utf-8", []byte(m.Text))
	},
	heartbeat: func(to url.URL, _ message) (*http.Request, error) {
		return http.NewRequest(http.MethodGet, to.String(), nil)
	},
}

var formatByHost = map[string]string{
	"hooks.slack.com": "slack", "discord.com": "discord", "discordapp.com": "discord", "api.telegram.org": "telegram",
	"ntfy.sh": "ntfy", "hc-ping.com": heartbeat,
}

func codeBlock(text string) string { return "```\n" + text + "\n```" }

func postJSON(to url.URL, body any) (*http.Request, error) {
	data, _ := json.Marshal(body) // it has only strings and switches
	return post(to, "application/json", data)
}

func post(to url.URL, contentType string, body []byte) (*http.Request, error) {
	req, err := http.NewRequest(http.MethodPost, to.String(), bytes.NewReader(body))
	if err == nil {
		req.Header.Set("Content-Type", contentType)
	}
	return req, err
}
