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

// The bounds of a list of tags. The largest official images have about 10,000.
const maxTags, maxTagPages, maxTagLength = 20_000, 100, 128

// listTags returns the repository's tags, up to the bounds. It omits those that name signatures and
// other attachments. The endpoint must be connected.
func (e *endpoint) listTags(ctx context.Context) (tags []string, err error) {
	query := "n=1000"
	for page := 0; query != "" && page < maxTagPages && len(tags) < maxTags; page++ {
		resp, err := e.request(ctx, http.MethodGet, "tags/list?"+query, nil)
		if err != nil {
			return nil, err
		}
		content, err := io.ReadAll(io.LimitReader(resp.Body, maxManifestSize))
		resp.Body.Close()
		if err != nil {
			return nil, err
		}
		var list struct{ Tags []string }
		if err := json.Unmarshal(content, &list); err != nil {
			return nil, driver.Invalidf("the list of tags is not valid JSON, or too long: %w", err)
		}
		for _, tag := range list.Tags {
			if len(tag) <= maxTagLength && !strings.HasPrefix(tag, "sha256-") && len(tags) < maxTags {
				tags = append(tags, tag)
			}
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
