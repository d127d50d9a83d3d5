package link

import (
	"crypto/sha256"
	"testing"

	"github.com/cluster/cluster/server/pki"
)

func TestVerifyRemembersOnlyCertificatesOfItsCA(t *testing.T) {
	ca := newTestCA(t)
	self, digest := ca.identity(nodeID, pki.RoleClient), sha256.Sum256([]byte("record"))
	verify := func(signer, holder *Identity) error {
		signature, err := signer.Sign(digest[:])
		if err != nil {
			t.Fatal(err)
		}
		return self.Verify(otherID, holder.Leaf().Raw, digest[:], signature)
	}
	genuine, foreign := ca.identity(otherID, pki.RoleClient), newTestCA(t).identity(otherID, pki.RoleClient)
	for round := range 2 {
		if err := verify(genuine, genuine); err != nil {
			t.Errorf("round %d: %v", round, err)
		}
		first, again := verify(foreign, foreign), verify(foreign, foreign)
		if first == nil || again == nil || verify(foreign, genuine) == nil {
			t.Errorf("round %d: accepted another CA's certificate, or another key's signature", round)
		}
	}
}
