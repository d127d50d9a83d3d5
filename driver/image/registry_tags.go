// This file lists the tags of a repository.

package image

import (
	"context"
	"encoding/json"
	"io"
	"net/http"
	"net/url"
	"strings"

	"github.com/cluster/cluster/driver"
)

// The bounds of a list of tags. The largest official images have about 10,000 versions, and repositories
// with a tag for each commit about 200,000 tags.
const maxTags, maxTagPages, maxTagLength = 20_000, 1000, 128

// canBeVersionOf reports whether two tags have the same text before their first digit, apart from a v.
// That rules out the tags of commits, pull requests and signatures. Bare hashes are ruled out too.
func canBeVersionOf(current, tag string) bool {
	const decimal, minHashLength = "0123456789", 7
	prefix := func(tag string) string { return strings.TrimSuffix(tag[:strings.IndexAny(tag+"0", decimal)], "v") }
	isHash := len(tag) >= minHashLength && strings.Trim(tag, decimal+"abcdef") == "" && strings.Trim(tag, decimal) != ""
	return len(tag) <= maxTagLength && prefix(tag) == prefix(current) && !isHash
}

// listTags returns the repository's tags that can be other versions of current. With an error, it
// returns those that it has found so far. The endpoint must be connected.
func (e *endpoint) listTags(ctx context.Context, current string) (tags []string, err error) {
	query := "n=1000"
	for page := 0; query != ""; page++ {
		if page == maxTagPages {
			return tags, driver.Invalidf("the list was cut after %d pages", maxTagPages)
		}
		resp, err := e.request(ctx, http.MethodGet, "tags/list?"+query, nil)
		if err != nil {
			return tags, err
		}
		content, err := io.ReadAll(io.LimitReader(resp.Body, maxManifestSize))
		resp.Body.Close()
		if err != nil {
			return tags, err
		}
		var list struct{ Tags []string }
		if err := json.Unmarshal(content, &list); err != nil {
			return tags, driver.Invalidf("the list of tags is not valid JSON, or too long: %w", err)
		}
		for _, tag := range list.Tags {
			if !canBeVersionOf(current, tag) {
				continue
			}
			if len(tags) == maxTags {
				return tags, driver.Invalidf("the list was cut after %d similar tags", maxTags)
			}
			tags = append(tags, tag)
		}
		query = nextPageQuery(resp.Header)
	}
	return tags, nil
}

// nextPageQuery returns the query of the link to the next page, or "". It ignores the link's host and
// path, which are wrong behind some proxies.
func nextPageQuery(header http.Header) string {
	for link := range strings.SplitSeq(strings.Join(header.Values("Link"), ","), "<") {
		target, parameters, _ := strings.Cut(link, ">")
		if u, err := url.Parse(target); err == nil && strings.Contains(strings.ReplaceAll(parameters, `"`, ""), "rel=next") {
			return u.RawQuery
		}
	}
	return ""
}
