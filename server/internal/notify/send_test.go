package notify

import (
	"bytes"
	"encoding/pem"
	"fmt"
	"io"
	"log"
	"mime"
	"mime/quotedprintable"
	"net"
	"net/http"
	"net/http/httptest"
	"net/mail"
	"strings"
	"testing"
	"time"
	"unicode/utf8"

	"github.com/cluster/cluster/internal/text/oneline"
	"github.com/cluster/cluster/server/api"
)

func newChannel(kind api.ChannelType, url string) api.ChannelRequest {
	return api.ChannelRequest{ChannelSettings: api.ChannelSettings{Type: kind}, ChannelCredentials: api.ChannelCredentials{URL: url}}
}

func TestRequestFormats(t *testing.T) {
	requests := make(chan string, 1)
	receiver := httptest.NewServer(http.HandlerFunc(func(_ http.ResponseWriter, r *http.Request) {
		body, _ := io.ReadAll(r.Body)
		requests <- fmt.Sprintln(r.Method, r.URL, r.Header, strings.NewReplacer(`\u0026`, "&", `\u003c`, "<", `\u003e`, ">").Replace(string(body)))
	}))
	defer receiver.Close()
	m := api.Notification{ID: "ID1", Status: api.NotificationFiring, Severity: api.SeverityCritical, Title: "Job <!channel> ü", Text: "@everyone [a](b) *c*"}
	for kind, want := range map[api.ChannelType][]string{
		api.ChannelWebhook:   {"POST /to?a=b", "Idempotency-Key:[ID1]", `"Status":"firing"`, "application/json"},
		api.ChannelSlack:     {`{"mrkdwn":false,"text":"Job &lt;!channel&gt; ü\n@everyone [a](b) *c*"}`},
		api.ChannelDiscord:   {`"allowed_mentions":{"parse":[]}`, `"content":"**Job \\<!channel\\> ü**\n@everyone \\[a\\](b) \\*c\\*"`},
		api.ChannelNtfy:      {"Priority:[high]", "Title:[=?utf-8?b?Sm9iIDwhY2hhbm5lbD4gw7w=?=]", "] @everyone [a](b) *c*"},
		api.ChannelHeartbeat: {"GET /to?a=b"},
	} {
		c := newChannel(kind, receiver.URL+"/to?a=b")
		c.Secret, c.Headers = "token", map[string]string{"x-team": "ops"}
		if failure := send(t.Context(), c, m); failure != nil {
			t.Fatal(failure)
		}
		got := <-requests
		for _, part := range append(want, "Authorization:[Bearer token]", "X-Team:[ops]") {
			if !strings.Contains(got, part) {
				t.Errorf("%s: %s lacks %s", kind, got, part)
			}
		}
	}
}

func TestLongMessagesFitTheReceiver(t *testing.T) {
	for kind, limit := range map[api.ChannelType]int{api.ChannelDiscord: 2000, api.ChannelSlack: 4000, api.ChannelNtfy: 4096} {
		body, err := encode(kind, api.Notification{Text: strings.Repeat("ü", 9000)}, http.Header{})
		if n := strings.Count(string(body), "ü") * len("ü"); err != nil || n > limit || n < limit/2 || !utf8.Valid(body) {
			t.Errorf("%s gets %d bytes: %v, want valid UTF-8 of at most %d", kind, n, err, limit)
		}
	}
}

func TestFailedRequests(t *testing.T) {
	receiver := httptest.NewUnstartedServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		_, password, _ := r.BasicAuth()
		switch r.URL.Query().Get("do") {
		case "limit":
			w.Header().Set("Retry-After", "90")
			w.WriteHeader(http.StatusTooManyRequests)
		case "discord":
			w.Header().Set("Retry-After", "1800")
			w.Header().Set("X-RateLimit-Reset-After", "1.8")
			w.WriteHeader(http.StatusTooManyRequests)
		case "quote":
			http.Error(w, "cannot POST "+r.URL.Path+"\nwith "+password, http.StatusBadRequest)
		case "move":
			http.Redirect(w, r, "/elsewhere", http.StatusFound)
		}
	}))
	receiver.Config.ErrorLog = log.New(io.Discard, "", 0)
	receiver.StartTLS()
	defer receiver.Close()
	host := receiver.Listener.Addr().String()
	for do, want := range map[string]sendError{
		"limit":   {text: host + " responded with status 429", retryAfter: 90 * time.Second},
		"discord": {text: host + " responded with status 429", retryAfter: 1800 * time.Millisecond},
		"quote":   {text: host + " responded with status 400: cannot POST /hook/[redacted] with [redacted]", permanent: true},
		"move":    {text: host + " responded with status 302, a redirect: use the final URL"},
	} {
		c := newChannel(api.ChannelWebhook, "https://user:hunter2@"+host+"/hook/long-token?do="+do)
		if got := send(t.Context(), c, api.Notification{}); got == nil || !strings.HasSuffix(got.text, "set it with -receiver-ca") {
			t.Errorf("without the CA: %+v, want advice to use -receiver-ca", got)
		}
		c.CA = string(pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: receiver.Certificate().Raw}))
		if got := send(t.Context(), c, api.Notification{}); got == nil || *got != want {
			t.Errorf("%s: got %+v, want %+v", do, got, want)
		}
	}
}

func TestHeartbeatToUnknownCheckFails(t *testing.T) {
	for body, fails := range map[string]bool{"OK": false, "OK (rate limited)": false, "OK (not found)": true} {
		receiver := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) { io.WriteString(w, body) }))
		defer receiver.Close()
		if got := send(t.Context(), newChannel(api.ChannelHeartbeat, receiver.URL), api.Notification{}); (got != nil) != fails {
			t.Errorf("%s: got %+v, want failure = %v", body, got, fails)
		}
	}
}

func TestHelloName(t *testing.T) {
	for _, c := range []struct{ hostname, local, want string }{
		{"a.example.org", "192.0.2.1", "a.example.org"},
		{"first", "192.0.2.1", "[192.0.2.1]"},
		{"localhost.localdomain", "192.0.2.1", "[192.0.2.1]"},
		{"", "2001:db8::1", "[IPv6:2001:db8::1]"},
	} {
		if got := helloName(c.hostname, &net.TCPAddr{IP: net.ParseIP(c.local)}); got != c.want {
			t.Errorf("%+v: got %s, want %s", c, got, c.want)
		}
	}
}

// Any title and text arrive as they are, and add no header.
func FuzzEmail(f *testing.F) {
	f.Add("Job a\r\nBcc: x@y.test", "line\n.\nline")
	f.Add("=?utf-8?q?not_encoded?=", strings.Repeat("ü", 2000))
	f.Add(strings.Repeat("long ü ", 100), "")
	f.Fuzz(func(t *testing.T, title, text string) {
		m := api.Notification{ID: "ID1", Title: "Warning: " + oneline.Clean(title, maxTitle) + ".", Text: oneline.Clean(text, 5000) + "."}
		address := &mail.Address{Name: "Ü", Address: "ops@example.org"}
		raw := formatEmail(address, []*mail.Address{address, address}, m)
		parsed, err := mail.ReadMessage(bytes.NewReader(raw))
		if err != nil {
			t.Fatal(err)
		}
		subject, err := new(mime.WordDecoder).DecodeHeader(parsed.Header.Get("Subject"))
		if err != nil || strings.TrimSuffix(subject, "\u200b") != m.Title || len(parsed.Header) != 9 {
			t.Errorf("subject %q, %v, in\n%s\nwant the title and 9 headers", subject, err, raw)
		}
		if body, err := io.ReadAll(quotedprintable.NewReader(parsed.Body)); err != nil || string(body) != m.Title+"\r\n\r\n"+m.Text+"\r\n" {
			t.Errorf("body %q, %v; want the title and text", body, err)
		}
	})
}
