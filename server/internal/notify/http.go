// This file formats and sends the requests to webhooks, Slack, Discord, ntfy and heartbeat URLs.

package notify

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"mime"
	"net/http"
	"net/url"
	"strconv"
	"strings"
	"time"

	"github.com/cluster/cluster/internal/text/oneline"
	"github.com/cluster/cluster/internal/timeutil"
	"github.com/cluster/cluster/server/api"
)

// The lengths that receivers accept, less a margin. They count characters, but bytes are on the safe side.
const (
	maxSlackText   = 3500
	maxDiscordText = 1990
	maxNtfyText    = 4000 // a longer message becomes an attachment
)

var (
	slackEscapes   = strings.NewReplacer("&", "&amp;", "<", "&lt;", ">", "&gt;")
	discordEscapes = strings.NewReplacer(`\`, `\\`, "*", `\*`, "_", `\_`, "~", `\~`, "`", "\\`", "|", `\|`, "<", `\<`, ">", `\>`, "[", `\[`, "]", `\]`, "#", `\#`)
)

// encode returns the body of a request, and sets its headers. Names and errors in the message stay
// plain text: they cannot format anything or mention anyone.
func encode(kind api.ChannelType, m api.Notification, header http.Header) ([]byte, error) {
	header.Set("Content-Type", "application/json")
	switch kind {
	case api.ChannelWebhook:
		header.Set("Idempotency-Key", m.ID)
		return json.Marshal(m)
	case api.ChannelSlack:
		return json.Marshal(map[string]any{"text": slackEscapes.Replace(oneline.Shorten(m.Title+"\n"+m.Text, maxSlackText)), "mrkdwn": false})
	case api.ChannelDiscord:
		const suppressEmbeds = 1 << 2
		content := "**" + discordEscapes.Replace(m.Title) + "**\n" + discordEscapes.Replace(m.Text)
		return json.Marshal(map[string]any{"content": oneline.Shorten(content, maxDiscordText), "allowed_mentions": map[string]any{"parse": []string{}}, "flags": suppressEmbeds})
	case api.ChannelNtfy:
		priority, tag := "default", "warning"
		if m.Status != api.NotificationFiring {
			tag = "white_check_mark"
		} else if m.Severity == api.SeverityCritical {
			priority, tag = "high", "rotating_light"
		}
		header.Set("Content-Type", "text/plain; charset=utf-8")
		header.Set("Title", encodeHeader(m.Title))
		header.Set("Priority", priority)
		header.Set("Tags", tag)
		return []byte(oneline.Shorten(m.Text, maxNtfyText)), nil
	}
	return nil, fmt.Errorf("this server does not know the channel type %.40q: upgrade it", kind)
}

// encodeHeader encodes text for a header, as RFC 2047 describes. ASCII that a receiver would take
// for that encoding is encoded too.
func encodeHeader(text string) string {
	if strings.Contains(text, "=?") {
		text += "\u200b" // the encoder leaves ASCII alone
	}
	return mime.BEncoding.Encode("utf-8", text)
}

func newRequest(ctx context.Context, c api.ChannelRequest, to *url.URL, m api.Notification) (*http.Request, error) {
	method, header := http.MethodGet, http.Header{"User-Agent": {"cluster"}}
	var body []byte
	if c.Type != api.ChannelHeartbeat {
		var err error
		if body, err = encode(c.Type, m, header); err != nil {
			return nil, err
		}
		method = http.MethodPost
	}
	request, err := http.NewRequestWithContext(ctx, method, c.URL, bytes.NewReader(body))
	if err != nil {
		return nil, err
	}
	request.Header = header
	if to.User != nil {
		request.SetBasicAuth(to.User.Username(), password(c.ChannelCredentials, to))
	} else if c.Secret != "" {
		header.Set("Authorization", "Bearer "+c.Secret)
	}
	for name, value := range c.Headers {
		header.Set(name, value)
	}
	request.Host = header.Get("Host")
	return request, nil
}

// sendHTTP follows no redirect, which would turn the POST into a GET or pass the credentials on.
func sendHTTP(ctx context.Context, c api.ChannelRequest, to *url.URL, m api.Notification) error {
	request, err := newRequest(ctx, c, to, m)
	if err != nil {
		return err
	}
	transport := &http.Transport{Proxy: http.ProxyFromEnvironment, TLSClientConfig: tlsConfig(c.ChannelSettings), DisableKeepAlives: true, MaxResponseHeaderBytes: 64 << 10}
	response, err := transport.RoundTrip(request)
	if err != nil {
		return err
	}
	defer response.Body.Close()
	accepted := response.StatusCode/100 == 2
	if accepted && c.Type != api.ChannelHeartbeat {
		return nil
	}
	text, _ := io.ReadAll(io.LimitReader(response.Body, 4<<10)) // the status alone is enough
	if accepted {
		return checkHeartbeatResponse(to.Host, string(text))
	}
	failure := &sendError{text: to.Host + " responded with status " + strconv.Itoa(response.StatusCode)}
	if response.StatusCode/100 == 3 {
		return errors.New(failure.text + ", a redirect: use the final URL")
	}
	if body := strings.TrimSpace(string(text)); body != "" && !strings.Contains(response.Header.Get("Content-Type"), "html") {
		failure.text += ": " + body
	}
	switch response.StatusCode {
	case http.StatusBadRequest, http.StatusRequestEntityTooLarge, http.StatusUnprocessableEntity:
		failure.permanent = true
	}
	failure.retryAfter = requestedDelay(response.StatusCode, response.Header)
	return failure
}

// checkHeartbeatResponse detects a ping that Healthchecks discarded with status 200. A ping that
// it only rate-limited is not a failure, because the check has received others.
func checkHeartbeatResponse(host, body string) error {
	if body = strings.TrimSpace(body); body == "OK (not found)" {
		return fmt.Errorf("%s responded with %q, so nothing monitors the heartbeat: copy the check's ping URL again", host, body)
	}
	return nil
}

// requestedDelay returns how long a receiver asks its client to wait, or 0. Discord's Retry-After
// counts milliseconds in its unversioned API, but its own header always counts seconds.
func requestedDelay(status int, header http.Header) time.Duration {
	if delay, err := time.ParseDuration(header.Get("X-RateLimit-Reset-After") + "s"); err == nil && delay > 0 && status == http.StatusTooManyRequests {
		return delay
	}
	return timeutil.RetryAfter(header.Get("Retry-After"), time.Now())
}
