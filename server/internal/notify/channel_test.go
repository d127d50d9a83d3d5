package notify

import (
	"encoding/json"
	"strings"
	"testing"

	"github.com/cluster/cluster/server/api"
	"github.com/cluster/cluster/server/state"
)

// channelCases maps channels to a part of their error, or to "" if they are valid.
var channelCases = map[string]string{
	`"Type": "webhook", "URL": "https://u:hunter2@x.test/hook", "Headers": {"X-Key": "hunter2"}`:  "",
	`"Type": "heartbeat", "URL": "http://x.test", "Interval": "5m"`:                               "",
	`"Type": "email", "URL": "smtp://me@x.test@mail.test", "Secret": "s", "To": ["Ü <a@b.test>"]`: "",

	`"Type": "pager", "URL": "https://x.test"`:                                   "unknown type",
	`"Type": "slack", "URL": "hooks.slack.test/hunter2"`:                         "invalid URL",
	`"Type": "slack", "URL": "https://u:hunter2%@x.test"`:                        "invalid URL",
	`"Type": "slack", "URL": "ftp://x.test"`:                                     "https://",
	`"Type": "ntfy", "URL": "https://ntfy.test/"`:                                "no topic",
	`"Type": "slack", "URL": "https://x.test", "Delay": "-1s"`:                   "between 1s and 24h",
	`"Type": "slack", "URL": "https://x.test", "Interval": "1m"`:                 "only a heartbeat",
	`"Type": "slack", "URL": "https://x.test", "Severity": "high"`:               "unknown severity",
	`"Type": "slack", "URL": "https://x.test", "To": ["a@b.test"]`:               "only email",
	`"Type": "slack", "URL": "https://x.test", "Label": "a\nb"`:                  "one line",
	`"Type": "slack", "URL": "https://x.test", "Secret": "hunter2\nb"`:           "one line",
	`"Type": "slack", "URL": "https://x.test", "Headers": {"hunter2 x": ""}`:     "invalid header",
	`"Type": "slack", "URL": "https://x.test", "CA": "text"`:                     "PEM",
	`"Type": "heartbeat", "URL": "https://x.test", "Severity": "critical"`:       "gets no messages",
	`"Type": "email", "URL": "https://x.test", "To": ["a@b.test"]`:               "smtp://",
	`"Type": "email", "URL": "smtp://x.test"`:                                    "-to",
	`"Type": "email", "URL": "smtp://u@x.test", "To": ["a@b.test"]`:              "no password",
	`"Type": "email", "URL": "smtp://x.test", "Secret": "s", "To": ["a@b.test"]`: "no user",
	`"Type": "email", "URL": "smtp://x.test", "To": ["a@b.test\r\nBcc: c@d"]`:    "invalid email address",
}

func TestChannelValidation(t *testing.T) {
	for text, want := range channelCases {
		var c api.ChannelRequest
		if err := json.Unmarshal([]byte("{"+text+"}"), &c); err != nil {
			t.Fatal(err)
		}
		_, err := Put(state.New().Snapshot(), reversingSealer{}, "name", c, false)
		if (err == nil) != (want == "") || err != nil && (!strings.Contains(err.Error(), want) || strings.Contains(err.Error(), "hunter2")) {
			t.Errorf("%s: got %v, want %q", text, err, want)
		}
	}
}

// A channel that is accepted is read back as it was stored.
func FuzzChannel(f *testing.F) {
	for text := range channelCases {
		f.Add("{" + text + "}")
	}
	f.Fuzz(func(t *testing.T, text string) {
		var c api.ChannelRequest
		if json.Unmarshal([]byte(text), &c) != nil || normalize(&c) != nil {
			return
		}
		stored := storedChannel{name: "name"}
		encoded, err := encodeChannel(reversingSealer{}, stored.name, c)
		if err == nil {
			err = json.Unmarshal(encoded, &stored)
		}
		if err != nil {
			t.Fatal(err)
		}
		opened, err := stored.open(reversingSealer{})
		if err != nil || opened.URL != c.URL || opened.Secret != c.Secret || normalize(&opened) != nil {
			t.Errorf("stored %+v, and read %+v, %v; want the same channel", c, opened, err)
		}
	})
}
