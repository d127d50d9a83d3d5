// This file verifies the webhooks of Git hosting services.

package projects

import (
	"crypto/hmac"
	"crypto/sha256"
	"encoding/hex"
	"net/http"
	"strings"

	"github.com/cluster/cluster/server/vars"
)

// signatureHeaders returns the value that each service sends for a body with this HMAC, in hex.
func signatureHeaders(secret, signature string) map[string]string {
	return map[string]string{
		"X-Hub-Signature-256": "sha256=" + signature, // GitHub
		"X-Hub-Signature":     "sha256=" + signature, // Bitbucket
		"X-Gitea-Signature":   signature,
		"X-Forgejo-Signature": signature,
		"X-Gitlab-Token":      secret, // GitLab sends the secret itself
	}
}

// HasSignature reports whether a webhook has a signature that VerifyWebhook could accept. Without a
// secret, Gitea sends the headers with empty signatures.
func HasSignature(header http.Header) bool {
	for name, prefix := range signatureHeaders("", "") {
		if signature, ok := strings.CutPrefix(strings.TrimSpace(header.Get(name)), prefix); ok && signature != "" {
			return true
		}
	}
	return false
}

// VerifyWebhook reports whether a request was made with the project's webhook secret. p can be nil. The
// body is never parsed, because a webhook only starts a poll.
func (p *Project) VerifyWebhook(sealer vars.Sealer, header http.Header, body []byte) (bool, error) {
	if p == nil || !p.HasWebhook {
		return false, nil
	}
	s, err := p.openSecrets(sealer)
	if err != nil || s.WebhookSecret == "" {
		return false, err
	}
	mac := hmac.New(sha256.New, []byte(s.WebhookSecret))
	mac.Write(body)
	signature := hex.EncodeToString(mac.Sum(nil))
	for name, want := range signatureHeaders(s.WebhookSecret, signature) {
		if hmac.Equal([]byte(strings.TrimSpace(header.Get(name))), []byte(want)) {
			return true, nil
		}
	}
	return false, nil
}
