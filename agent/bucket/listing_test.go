package bucket

import (
	"slices"
	"strings"
	"testing"
)

const samplePage = `<ListBucketResult xmlns="http://s3.amazonaws.com/doc/2006-03-01/"><Contents><Key>r&amp;d%2B+</Key></Contents>` +
	`<IsTruncated>true</IsTruncated><NextContinuationToken>r&amp;d</NextContinuationToken><EncodingType>url</EncodingType></ListBucketResult>`

func TestListingDecodesNamesAndToken(t *testing.T) {
	for page, want := range map[string]string{samplePage: "r&d+ ", strings.Replace(samplePage, ">url<", "><", 1): "r&d%2B+"} {
		var l Listing
		names, err := l.ParsePage([]byte(page))
		if err != nil || !slices.Equal(names, []string{want}) || l.Done() || !strings.HasPrefix(l.Query(), "continuation-token=r%26d&") {
			t.Errorf("got %q, %v, then %s; want the decoded name and continuation token", names, err, l.Query())
		}
	}
	if names, next := ReadList(samplePage); !slices.Equal(names, []string{"r&d+ "}) || next != "r&d" {
		t.Errorf("ReadList: %q, %q; want the decoded name and token", names, next)
	}
}

// FuzzListing checks that a store that always sends the same page cannot cause an endless loop.
func FuzzListing(f *testing.F) {
	for _, seed := range []string{samplePage, "<html>", "<ListBucketResult/>", "<ListBucketResult><IsTruncated>true</IsTruncated></ListBucketResult>"} {
		f.Add([]byte(seed))
	}
	f.Fuzz(func(t *testing.T, page []byte) {
		var l Listing
		for range 2 {
			if _, err := l.ParsePage(page); err != nil || l.Done() {
				return
			}
		}
		t.Error("the listing does not end")
	})
}
