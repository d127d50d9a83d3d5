package main

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"html"
	"io"
	"net/http"
	"net/url"
	"regexp"
	"strings"
	"sync"
	"time"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/server/api"
)

const (
	// openPages is the number of web UI pages that the row "pages" opens.
	openPages = 100
	// changes is the number of updates that all pages must show.
	changes = 10
)

// openPage simulates an open browser tab: one connection for server-sent events, and one to fetch
// the page.
type openPage struct {
	address string // URL of the page
	client  *http.Client
	cookie  *http.Cookie // the session
	events  *bufio.Reader
	close   func() error
}

var pageAttrsPattern = regexp.MustCompile(`data-changes="([^"]*)" data-index="([^"]*)"`)

// signIn signs in with a new management token and returns the session cookie.
func (a *agent) signIn(ctx context.Context) (*http.Cookie, error) {
	var token cluster.ACLToken
	if _, err := a.api.Put(ctx, api.ACLTokenCreate.Path, api.Query{}, cluster.ACLToken{Name: "somebody", Type: cluster.ACLTokenManagement}, &token); err != nil {
		return nil, err
	}
	request, err := http.NewRequestWithContext(ctx, http.MethodPost, a.address+"/ui/sign-in", strings.NewReader(url.Values{"token": {token.SecretID}}.Encode()))
	if err != nil {
		return nil, err
	}
	request.Header.Set("Content-Type", "application/x-www-form-urlencoded")
	request.Header.Set("Sec-Fetch-Site", "same-origin")
	client := http.Client{CheckRedirect: func(*http.Request, []*http.Request) error { return http.ErrUseLastResponse }}
	response, err := client.Do(request)
	if err != nil {
		return nil, err
	}
	response.Body.Close()
	if cookies := response.Cookies(); len(cookies) == 1 {
		return cookies[0], nil
	}
	return nil, fmt.Errorf("sign in: %s", response.Status)
}

// open fetches a page and subscribes to its events.
func (a *agent) open(ctx context.Context, path string, cookie *http.Cookie) (*openPage, error) {
	p := &openPage{address: a.address + path, client: &http.Client{Transport: &http.Transport{}}, cookie: cookie}
	text, err := p.read(ctx)
	if err != nil {
		return nil, err
	}
	output := pageAttrsPattern.FindStringSubmatch(text)
	if output == nil {
		return nil, fmt.Errorf("%s has no URL for live updates", path)
	}
	request, err := http.NewRequestWithContext(ctx, http.MethodGet, a.address+html.UnescapeString(output[1])+"&index="+output[2], nil)
	if err != nil {
		return nil, err
	}
	request.AddCookie(cookie)
	response, err := p.client.Do(request)
	if err != nil {
		return nil, err
	}
	p.events, p.close = bufio.NewReader(response.Body), response.Body.Close
	return p, nil
}

// read fetches the page.
func (p *openPage) read(ctx context.Context) (string, error) {
	request, err := http.NewRequestWithContext(ctx, http.MethodGet, p.address, nil)
	if err != nil {
		return "", err
	}
	request.AddCookie(p.cookie)
	if p.events != nil {
		request.Header.Set("Sec-Fetch-Dest", "empty") // like the page's script
	}
	response, err := p.client.Do(request)
	if err != nil {
		return "", err
	}
	defer response.Body.Close()
	text, err := io.ReadAll(response.Body)
	if err == nil && response.StatusCode != http.StatusOK {
		err = fmt.Errorf("%s: %s", p.address, response.Status)
	}
	return string(text), err
}

// await refetches the page on each event, like the page's script, until it contains the text.
func (p *openPage) await(ctx context.Context, shown string) error {
	for {
		line, err := p.events.ReadString('\n')
		if err != nil {
			return err
		}
		if !strings.HasPrefix(line, "data:") {
			continue
		}
		if text, err := p.read(ctx); err != nil || strings.Contains(text, shown) {
			return err
		}
	}
}

// pages measures the cost of open web UI pages, and how quickly they show a change.
//
// Pages that use the same token share one rendering. Those of local users are rendered separately,
// which takes about three times as long until the last is updated. PSS also grows by about 20 MB of
// the binary's own pages, which the kernel can reclaim.
func (b *bench) pages(ctx context.Context) (err error) {
	a, err := b.startOnDisk(ctx, "pages")
	if err != nil {
		return err
	}
	defer a.stop()
	cookie, err := a.signIn(ctx)
	if err != nil {
		return err
	}
	procs, before, err := b.settledUsage(a)
	if err != nil {
		return err
	}
	fmt.Println("pages: before any is open")
	procs.describe()
	all := make([]*openPage, openPages)
	for i := range all {
		if all[i], err = a.open(ctx, "/ui/", cookie); err != nil {
			return err
		}
		defer all[i].close()
	}
	opened, err := procs.usage()
	if err != nil {
		return err
	}
	wait(b.settle)
	from, to, err := procs.usageOver(b.idle)
	if err != nil {
		return err
	}
	fmt.Printf("pages: %d open pages add %.1f MB: %.1f MB before, %.1f MB when all were open, %.1f MB %v later\n",
		openPages, megabytes(to.pss-before.pss), megabytes(before.pss), megabytes(opened.pss), megabytes(to.pss), b.settle+b.idle)
	procs.describe()
	fmt.Printf("  idle: %s\n", to.since(from))

	one, every := make([]time.Duration, changes), make([]time.Duration, changes)
	for i := range changes {
		id := fmt.Sprintf("change-%d", i)
		if err := a.submit(ctx, id, "batch", 1, "/bin/true"); err != nil {
			return err
		}
		start, first := time.Now(), sync.Once{}
		failed := make(chan error, len(all))
		for _, p := range all {
			go func() {
				err := p.await(ctx, id)
				first.Do(func() { one[i] = time.Since(start) })
				failed <- err
			}()
		}
		for range all {
			err = errors.Join(err, <-failed)
		}
		if err != nil {
			return err
		}
		every[i] = time.Since(start)
		wait(b.settle / 10)
	}
	after, err := procs.usage()
	if err != nil {
		return err
	}
	fmt.Printf("  change committed to first page updated: %s\n  to all pages updated: %s\n", summarize(one), summarize(every))
	fmt.Printf("  after %d changes: %.1f MB\n", changes, megabytes(after.pss))
	return nil
}
