package bucket

import (
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"testing/synctest"
	"time"
)

// TestSignature checks the example from Amazon's Signature Version 4 documentation.
func TestSignature(t *testing.T) {
	r, err := http.NewRequest(http.MethodGet, "https://examplebucket.s3.amazonaws.com/test.txt", nil)
	if err != nil {
		t.Fatal(err)
	}
	r.Header.Set("Range", "bytes=0-9")
	k := &Keys{Host: "examplebucket.s3.amazonaws.com", ID: "AKIAIOSFODNN7EXAMPLE", Secret: "wJalrXUtnFEMI/K7MDENG/bPxRfiCYEXAMPLEKEY"}
	k.Sign(r, time.Date(2013, 5, 24, 0, 0, 0, 0, time.UTC))
	const want = "AWS4-HMAC-SHA256 Credential=AKIAIOSFODNN7EXAMPLE/20130524/us-east-1/s3/aws4_request," +
		"SignedHeaders=host;range;x-amz-content-sha256;x-amz-date,Signature=f0e8bdb87c964420e857bd35b5d6ed310bd44f0170aba48dd91039c6036bdb41"
	if have := r.Header.Get("Authorization"); have != want {
		t.Errorf("signed\n%s, want\n%s", have, want)
	}
}

// Headers are sorted by name: "accept" comes before "accept-language", although ':' follows '-'.
func TestSignersAgree(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		k := &Keys{Host: "store.test", ID: "K", Secret: "S", Token: "T"}
		var signatures []string
		for _, sign := range []func(*http.Request){k.SignNow, func(r *http.Request) { k.Sign(r, time.Now()) }} {
			r := httptest.NewRequest(http.MethodGet, "https://store.test/shop/a%20b+c?"+ListQuery("r&d ", "x"), nil)
			r.Header = http.Header{"Accept": {"*/*"}, "Accept-Language": {"en,  de"}}
			sign(r)
			signatures = append(signatures, strings.ReplaceAll(r.Header.Get("Authorization"), " ", ""))
		}
		if signatures[0] != signatures[1] || signatures[0] == "" {
			t.Errorf("signatures = %q, want two equal ones", signatures)
		}
	})
}
