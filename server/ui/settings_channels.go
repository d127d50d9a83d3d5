// This file implements the pages of notification channels.

package ui

import (
	"slices"
	"strings"
	"time"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/server/api"
)

type channelListPage struct {
	Channels []api.Channel
	Notice   string
}

func showChannels(v *pageRequest) error {
	ctx, cancel := v.withTimeout()
	defer cancel()
	channels, err := v.Channels(ctx, api.Query{})
	if err != nil {
		return err
	}
	p := channelListPage{Channels: channels, Notice: settingsNotices[v.URL.Query().Get("done")]}
	return v.render("channels", pageInfo{title: channelsLink.Label, section: "settings"}, p)
}

// changeChannel handles the list's actions.
func changeChannel(v *pageRequest) error {
	ctx, cancel := v.withTestTimeout()
	defer cancel()
	name, done, err := v.PostFormValue("name"), "", errUnknownAction
	switch v.PostFormValue("do") {
	case "test":
		if done, err = "sent", v.TestChannel(ctx, name); cluster.CodeOf(err) == cluster.CodeRejected {
			return v.renderResult("settings", resultPage{Title: "The test message was not delivered", Text: capitalize(err.Error()), Failed: true, Next: channelsLink})
		}
	case "delete":
		done, err = "deleted", v.DeleteChannel(ctx, name)
	}
	if err != nil {
		return err
	}
	return v.redirect(channelsLink.URL + "?done=" + done)
}

// editChannel adds a channel, or replaces the channel ?name.
func editChannel(v *pageRequest) error {
	ctx, cancel := v.withTimeout()
	defer cancel()
	known, err := v.Channels(ctx, api.Query{})
	if err != nil {
		return err
	}
	var channel api.ChannelRequest
	var headers string
	name := v.URL.Query().Get("name")
	replace := name != ""
	p := formPage{Title: "Add a notification channel", Parent: channelsLink, Submit: "Add channel",
		Note: "The URL, the secret and the headers are stored encrypted, and are never shown again."}
	if replace {
		at := slices.IndexFunc(known, func(c api.Channel) bool { return c.Name == name })
		if at < 0 {
			return cluster.Errorf(cluster.CodeNotFound, "Notification channel %q does not exist.", name)
		}
		channel.ChannelSettings, p.Title, p.Submit = known[at].ChannelSettings, "Replace channel "+name, "Replace channel"
		p.Note = "This replaces all settings, so enter the URL, the secret and the headers again. Undelivered messages are kept."
	} else {
		p.Groups = []fieldGroup{{Fields: []formField{{Name: "name", Label: "Name", Example: "team", Required: true, to: &name}}}}
	}
	p.Groups = append(p.Groups, channelFields(&channel, &headers)...)
	return v.serveForm("settings", p, func() (err error) {
		if channel.Headers, err = parseHeaders(headers); err != nil {
			return err
		}
		channel.URL, channel.Secret = strings.TrimSpace(channel.URL), strings.TrimSpace(channel.Secret)
		if err := v.PutChannel(ctx, name, channel, replace); err != nil {
			return err
		}
		return v.redirect(channelsLink.URL + "?done=channel")
	})
}

func channelFields(c *api.ChannelRequest, headers *string) []fieldGroup {
	if c.Severity == api.SeverityWarning {
		c.Severity = "" // the default, which a heartbeat also accepts
	}
	return []fieldGroup{{Fields: []formField{
		{Name: "type", Label: "Type", to: (*string)(&c.Type),
			Choices: choices("webhook", "Webhook (JSON)", "slack", "Slack", "discord", "Discord", "ntfy", "ntfy", "email", "Email", "heartbeat", "Heartbeat"),
			Hint:    "A heartbeat gets no messages. The leader requests its URL regularly, so that an outside service notices when the cluster is down."},
		{Name: "url", Label: "URL", Required: true, Secret: true, to: &c.URL,
			Hint: "For email: smtp://USER@HOST (STARTTLS), smtps:// (TLS) or smtp+insecure:// (no TLS)."},
		{Name: "secret", Label: "Secret", Secret: true, to: &c.Secret, Hint: "The password of the URL’s user, or else a bearer token."},
		{Name: "severity", Label: "Send", to: (*string)(&c.Severity), Choices: choices("", "All problems", "critical", "Only critical problems")},
	}}, {Title: "Email", Collapsed: true, Fields: []formField{
		{Name: "to", Label: "Recipients", Example: "ops@example.org, ada@example.org", to: &c.To},
		{Name: "from", Label: "Sender", to: &c.From, Hint: "The default is the URL’s user, or else the first recipient."},
	}}, {Title: "Advanced", Collapsed: true, Fields: []formField{
		{Name: "label", Label: "Label", to: &c.Label, Hint: "Starts each title, such as the cluster’s name."},
		{Name: "delay", Label: "Delay", Example: "1m", to: (*time.Duration)(&c.Delay), Hint: "How long a problem must last, or be gone, before a message."},
		{Name: "interval", Label: "Heartbeat interval", Example: "1m", to: (*time.Duration)(&c.Interval)},
		{Name: "headers", Label: "HTTP headers", Example: "NAME: VALUE", Secret: true, Multiline: true, to: headers},
		{Name: "ca", Label: "CA certificate", Multiline: true, to: &c.CA, Hint: "In PEM format. It replaces the system’s CAs for this receiver."},
	}}}
}

// parseHeaders parses NAME: VALUE lines. Its errors quote nothing of the text.
func parseHeaders(text string) (map[string]string, error) {
	headers := map[string]string{}
	for i, line := range strings.Split(text, "\n") {
		if name, value, found := strings.Cut(line, ":"); found {
			headers[strings.TrimSpace(name)] = strings.TrimSpace(value)
		} else if strings.TrimSpace(line) != "" {
			return nil, cluster.Errorf(cluster.CodeInvalid, "Line %d of the HTTP headers is invalid: expected NAME: VALUE.", i+1)
		}
	}
	return headers, nil
}
