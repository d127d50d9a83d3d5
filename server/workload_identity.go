// This file signs and verifies workload identity tokens, the JWTs that identify tasks.

package server

import (
	"cmp"
	"crypto/x509"
	"errors"
	"fmt"
	"strings"
	"sync"
	"time"

	"github.com/go-jose/go-jose/v4"
	"github.com/go-jose/go-jose/v4/jwt"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/server/acl"
	"github.com/cluster/cluster/server/internal/metakey"
	"github.com/cluster/cluster/server/state"
)

// TaskClaims are the claims of a workload identity token.
type TaskClaims struct {
	jwt.Claims
	Namespace string `json:"nomad_namespace"`
	JobID     string `json:"nomad_job_id"`
	Alloc     string `json:"nomad_allocation_id"`
	Task      string `json:"nomad_task"`
}

// clusterAudience is the audience of the tokens that tasks present to the cluster itself. It is the
// same as in Nomad, which other software expects.
const clusterAudience = "nomadproject.io"

// ClaimsOf returns the claims of a task's identity token at the given time, and when the next token
// is due (Unix nanoseconds, 0 for never). The same time yields the same claims, and so the same
// token, on every server: a leader change alters no token. issuer is the cluster's external
// address, if it has one.
func ClaimsOf(alloc *cluster.Allocation, task string, identity *cluster.WorkloadIdentity, issuer string, now time.Time) (c TaskClaims, renew int64) {
	job := acl.Family(alloc.Job)
	name, audience := cluster.DefaultIdentity, []string{clusterAudience}
	issued := time.Unix(0, alloc.CreateTime)
	c = TaskClaims{Namespace: alloc.Namespace(), JobID: job, Alloc: alloc.ID.String(), Task: task}
	if identity != nil {
		if name = cmp.Or(identity.Name, name); len(identity.Audience) > 0 {
			audience = identity.Audience
		}
		if identity.TTL > 0 {
			half := max(identity.TTL/2, 1)
			issued = issued.Add(max(now.Sub(issued), 0) / half * half)
			c.Expiry, renew = jwt.NewNumericDate(issued.Add(identity.TTL)), issued.Add(half).UnixNano()
		}
	}
	c.Subject = strings.Join([]string{cluster.GlobalRegion, c.Namespace, job, alloc.TaskGroup, task, name}, ":")
	c.Issuer = issuer
	c.Audience, c.IssuedAt, c.NotBefore = audience, jwt.NewNumericDate(issued), jwt.NewNumericDate(issued)
	c.ID = fmt.Sprintf("%s-%s-%d", alloc.ID, name, issued.Unix())
	return c, renew
}

// TaskSigner signs workload identity tokens. The zero value is ready to use, and it is safe for
// concurrent use.
type TaskSigner struct {
	mu     sync.Mutex // guards the fields below
	id     string     // ID of the signing key
	signer jose.Signer
}

// Sign returns a signed token with the claims. open is Server.OpenSecret.
func (s *TaskSigner) Sign(sn *state.Snapshot, open func(purpose string, sealed []byte) ([]byte, error), c TaskClaims) (string, error) {
	signer, err := s.currentSigner(sn, open)
	if err != nil {
		return "", err
	}
	text, err := jwt.Signed(signer).Claims(c).Serialize()
	if err != nil {
		return "", fmt.Errorf("sign identity token for task %q: %w", c.Task, err)
	}
	return text, nil
}

// currentSigner returns a signer for the newest key.
func (s *TaskSigner) currentSigner(sn *state.Snapshot, open func(purpose string, sealed []byte) ([]byte, error)) (jose.Signer, error) {
	keys, _, err := readMeta[[]signingKey](sn, metakey.SigningKeys)
	if err != nil {
		return nil, err
	}
	if keys == nil || len(*keys) == 0 {
		return nil, cluster.Errorf(cluster.CodeUnavailable, "sign identity token: the cluster has no signing key yet")
	}
	key := (*keys)[0]
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.id == key.ID {
		return s.signer, nil
	}
	text, err := open(signingPurpose, key.Sealed)
	if err != nil {
		return nil, err
	}
	private, err := x509.ParsePKCS8PrivateKey(text)
	if err != nil {
		return nil, fmt.Errorf("decrypt signing key %s: %w", key.ID, err)
	}
	options := (&jose.SignerOptions{}).WithType("JWT").WithHeader("kid", key.ID)
	signer, err := jose.NewSigner(jose.SigningKey{Algorithm: jose.SignatureAlgorithm(key.Algorithm), Key: private}, options)
	if err != nil {
		return nil, fmt.Errorf("use signing key %s: %w", key.ID, err)
	}
	s.id, s.signer = key.ID, signer
	return signer, nil
}

// IsTaskToken reports whether the text looks like a workload identity token. ACL tokens are UUIDs.
func IsTaskToken(text string) bool {
	return strings.HasPrefix(text, "ey") && strings.Count(text, ".") == 2
}

// VerifyTask returns the claims of a workload identity token. The token must be signed by one of
// the cluster's keys, have the cluster as its audience, and not be expired.
func VerifyTask(sn *state.Snapshot, text string, now time.Time) (*TaskClaims, error) {
	token, err := jwt.ParseSigned(text, []jose.SignatureAlgorithm{signingAlgorithm})
	if err != nil || len(token.Headers) != 1 {
		return nil, errors.New("read token: not a workload identity token")
	}
	keys, _, err := readMeta[[]signingKey](sn, metakey.SigningKeys)
	if err != nil {
		return nil, fmt.Errorf("read token: %w", err)
	}
	if keys == nil {
		return nil, errors.New("read token: the cluster has no workload identity keys")
	}
	for _, key := range *keys {
		if key.ID != token.Headers[0].KeyID {
			continue
		}
		public, err := x509.ParsePKCS1PublicKey(key.Public)
		if err != nil {
			return nil, fmt.Errorf("read signing key %s: %w", key.ID, err)
		}
		var c TaskClaims
		if err := token.Claims(public, &c); err != nil {
			return nil, errors.New("read token: invalid signature")
		}
		// The start is by the leader's host clock, which can be ahead of the cluster time.
		checked := c.Claims
		checked.NotBefore, checked.IssuedAt = nil, nil
		if err := checked.ValidateWithLeeway(jwt.Expected{AnyAudience: jwt.Audience{clusterAudience}, Time: now}, time.Minute); err != nil {
			return nil, fmt.Errorf("read token: %w", err)
		}
		return &c, nil
	}
	return nil, errors.New("read token: signed with a key unknown to this cluster")
}
