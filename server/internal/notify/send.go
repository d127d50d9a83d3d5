// This file makes one attempt to deliver a message, and keeps credentials out of its error.

package notify

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"maps"
	"net/url"
	"slices"
	"strings"
	"time"

	"github.com/cluster/cluster/internal/text/oneline"
	"github.com/cluster/cluster/server/api"
)

// sendTimeout limits one attempt.
const sendTimeout = 15 * time.Second

// sendError is a failed attempt. Its text has no credentials.
type sendError struct {
	text       string
	permanent  bool          // repeating this message would not help
	retryAfter time.Duration // as the receiver requested; 0 if it did not
}

func (e *sendError) Error() string { return e.text }

// send delivers a message, or for a heartbeat only requests its URL. It returns nil on success.
func send(ctx context.Context, c api.ChannelRequest, m api.Notification) *sendError {
	ctx, cancel := context.WithTimeout(ctx, sendTimeout)
	defer cancel()
	to, err := url.Parse(c.URL)
	if err != nil {
		return &sendError{text: "the channel's URL is invalid: replace the channel"}
	}
	if c.Type == api.ChannelEmail {
		err = sendEmail(ctx, c, to, m)
	} else {
		err = sendHTTP(ctx, c, to, m)
	}
	if err == nil {
		return nil
	}
	failure, described := errors.AsType[*sendError](err)
	switch {
	case described:
	case errors.Is(ctx.Err(), context.DeadlineExceeded):
		failure = &sendError{text: fmt.Sprintf("%s did not respond within %s", to.Host, sendTimeout)}
	case errors.As(err, new(x509.UnknownAuthorityError)):
		failure = &sendError{text: err.Error() + ": if the receiver has a private CA, set it with -receiver-ca"}
	default:
		failure = &sendError{text: err.Error()}
	}
	failure.text = oneline.Clean(redact(failure.text, c.ChannelCredentials, to), maxDetail)
	return failure
}

// redact removes the credentials from a text that can quote the request.
func redact(text string, c api.ChannelCredentials, to *url.URL) string {
	const minToken = 8 // shorter parts of a URL or header are ordinary words
	password, _ := to.User.Password()
	secrets := []string{c.Secret, password}
	for _, value := range append(slices.Collect(maps.Values(c.Headers)), to.Path, to.EscapedPath(), to.RawQuery) {
		for part := range strings.FieldsFuncSeq(value, func(r rune) bool { return strings.ContainsRune("/&= ", r) }) {
			if len(part) >= minToken {
				secrets = append(secrets, part)
			}
		}
	}
	for _, secret := range secrets {
		if secret != "" {
			text = strings.ReplaceAll(text, secret, "[redacted]")
		}
	}
	return text
}

// tlsConfig trusts the channel's CA if it has one, and otherwise the system's.
func tlsConfig(c api.ChannelSettings) *tls.Config {
	config := new(tls.Config)
	if c.CA != "" {
		config.RootCAs = x509.NewCertPool()
		config.RootCAs.AppendCertsFromPEM([]byte(c.CA))
	}
	return config
}

// password returns the password of the URL's user.
func password(c api.ChannelCredentials, to *url.URL) string {
	if inURL, _ := to.User.Password(); c.Secret == "" {
		return inURL
	}
	return c.Secret
}
