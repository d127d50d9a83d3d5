// This file implements the pagination of lists.

package ui

import (
	"net/url"
	"strconv"
)

// parsePageNumber parses a zero-based page number, and returns 0 if it is invalid.
func parsePageNumber(text string) int {
	n, err := strconv.Atoi(text)
	if err != nil || n < 0 || n > 1<<20 {
		return 0
	}
	return n
}

// paginate returns one page of the list, and the URLs of the adjacent pages or "".
func paginate[T any](list []T, size, at int, here *url.URL) (page []T, before, next string) {
	begin := min(at*size, len(list))
	end := min(begin+size, len(list))
	if at > 0 {
		before = pageURL(here, at-1)
	}
	if end < len(list) {
		next = pageURL(here, at+1)
	}
	return list[begin:end], before, next
}

func pageURL(here *url.URL, page int) string {
	q := here.Query()
	q.Set("page", strconv.Itoa(page))
	return here.Path + "?" + q.Encode()
}
