// This file validates the settings of a channel, and applies their defaults.

package notify

import (
	"cmp"
	"crypto/x509"
	"errors"
	"fmt"
	"maps"
	"net/mail"
	"net/url"
	"slices"
	"strings"
	"time"
	"unicode"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/server/api"
)

// Limits and defaults of channels.
const (
	maxChannels     = 32
	maxRecipients   = 50
	maxLabel        = 64       // bytes
	maxChannelSize  = 64 << 10 // bytes of all settings together
	defaultDelay    = time.Minute
	defaultInterval = time.Minute
	minDuration     = time.Second
	maxDuration     = 24 * time.Hour
)

var channelTypes = []api.ChannelType{api.ChannelWebhook, api.ChannelSlack, api.ChannelDiscord, api.ChannelNtfy, api.ChannelEmail, api.ChannelHeartbeat}

// normalize validates a channel and applies its defaults. Its errors quote no credentials.
func normalize(c *api.ChannelRequest) error {
	if !slices.Contains(channelTypes, c.Type) {
		return fmt.Errorf("unknown type %.40q: expected webhook, slack, discord, ntfy, email or heartbeat", c.Type)
	}
	to, err := url.Parse(c.URL)
	if err != nil || to.Hostname() == "" {
		return errors.New("invalid URL: expected SCHEME://HOST/PATH, with special characters in a password percent-encoded")
	}
	if hasControl(c.Label) || len(c.Label) > maxLabel {
		return fmt.Errorf("the label must be one line of at most %d bytes", maxLabel)
	}
	if hasControl(c.Secret) {
		return errors.New("the secret must be one line")
	}
	if c.CA != "" && !x509.NewCertPool().AppendCertsFromPEM([]byte(c.CA)) {
		return errors.New("the receiver's CA has no certificate in PEM format")
	}
	if err := normalizeTiming(&c.ChannelSettings); err != nil {
		return err
	}
	if c.Type == api.ChannelEmail {
		return normalizeEmail(c, to)
	}
	return checkHTTP(c, to)
}

func hasControl(text string) bool { return strings.ContainsFunc(text, unicode.IsControl) }

func normalizeTiming(c *api.ChannelSettings) error {
	name, duration := "delay", &c.Delay
	switch {
	case c.Type == api.ChannelHeartbeat && (c.Delay != 0 || c.Severity != "" || c.Label != ""):
		return errors.New("a heartbeat gets no messages, so it has no delay, severity or label")
	case c.Type == api.ChannelHeartbeat:
		name, duration, c.Interval = "interval", &c.Interval, cmp.Or(c.Interval, api.TextDuration(defaultInterval))
	case c.Interval != 0:
		return errors.New("only a heartbeat has an interval")
	case c.Severity != "" && c.Severity != api.SeverityWarning && c.Severity != api.SeverityCritical:
		return fmt.Errorf("unknown severity %.40q: expected warning or critical", c.Severity)
	default:
		c.Severity, c.Delay = cmp.Or(c.Severity, api.SeverityWarning), cmp.Or(c.Delay, api.TextDuration(defaultDelay))
	}
	if d := time.Duration(*duration); d < minDuration || d > maxDuration {
		return fmt.Errorf("the %s is %s: it must be between 1s and 24h", name, d)
	}
	return nil
}

func checkHTTP(c *api.ChannelRequest, to *url.URL) error {
	switch {
	case to.Scheme != "http" && to.Scheme != "https":
		return errors.New("the URL must start with https:// or http://")
	case c.From != "" || len(c.To) > 0:
		return errors.New("only email has a sender and recipients")
	case c.Type == api.ChannelNtfy && strings.Trim(to.Path, "/") == "":
		return errors.New("the URL has no topic: use one like https://ntfy.sh/TOPIC")
	}
	for _, name := range slices.Sorted(maps.Keys(c.Headers)) {
		if !cluster.IsName(name, "-_") || hasControl(c.Headers[name]) {
			return errors.New("invalid header: its name must consist of letters, digits, dashes and underscores, and its value must be one line")
		}
	}
	return nil
}

func normalizeEmail(c *api.ChannelRequest, server *url.URL) error {
	_, hasPassword := server.User.Password()
	switch {
	case smtpPorts[server.Scheme] == "":
		return errors.New("the URL must start with smtp:// (STARTTLS), smtps:// (TLS) or smtp+insecure:// (no TLS)")
	case len(c.Headers) > 0:
		return errors.New("email takes no headers")
	case len(c.To) == 0 || len(c.To) > maxRecipients:
		return fmt.Errorf("email needs 1 to %d recipients: set them with -to", maxRecipients)
	case server.User == nil && c.Secret != "":
		return errors.New("there is a password but no user: use a URL like smtp://USER@HOST")
	case server.User != nil && !hasPassword && c.Secret == "":
		return errors.New("the URL has a user but there is no password: set it with -secret")
	}
	if _, err := mail.ParseAddress(server.User.Username()); err == nil {
		c.From = cmp.Or(c.From, server.User.Username())
	}
	c.From = cmp.Or(c.From, c.To[0])
	for _, address := range append([]string{c.From}, c.To...) {
		if _, err := mail.ParseAddress(address); err != nil || hasControl(address) {
			return fmt.Errorf("invalid email address %.100q: expected one address, like ops@example.org", address)
		}
	}
	return nil
}
