package ui

import (
	"net/http"
	"net/http/httptest"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"
)

// TestConcurrentRendersAreCoalesced checks that requests during a render share the next one, per
// token.
func TestConcurrentRendersAreCoalesced(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		all := renderGroup{pending: map[[32]byte]*sharedRender{}}
		var made atomic.Int64
		page := http.HandlerFunc(func(w http.ResponseWriter, hr *http.Request) {
			number := made.Add(1)
			time.Sleep(time.Second)
			w.Header().Set("Number", string('0'+rune(number)))
			w.Write([]byte(hr.Header.Get("Cookie")))
		})
		req := func(token string) *httptest.ResponseRecorder {
			rw, hr := httptest.NewRecorder(), httptest.NewRequest(http.MethodGet, "/ui/jobs", nil)
			hr.Header.Set("Cookie", token)
			all.serve(rw, hr, token, page)
			return rw
		}
		var asked sync.WaitGroup
		asked.Go(func() {
			if got := req("a"); got.Header().Get("Number") != "1" {
				t.Errorf("the first request got render %s, want 1", got.Header().Get("Number"))
			}
		})
		synctest.Wait()
		for range 100 {
			asked.Go(func() {
				if got := req("a"); got.Header().Get("Number") != "3" || got.Body.String() != "a" {
					t.Errorf("a request during the render got render %s: %s; want 3 for token a", got.Header().Get("Number"), got.Body)
				}
			})
		}
		synctest.Wait()
		asked.Go(func() {
			if got := req("b"); got.Header().Get("Number") != "2" || got.Body.String() != "b" {
				t.Errorf("a request with another token got render %s: %s; want 2 for token b", got.Header().Get("Number"), got.Body)
			}
		})
		asked.Wait()
		if made.Load() != 3 || len(all.pending) != 0 {
			t.Errorf("%d renders, %d pending; want 3 and none", made.Load(), len(all.pending))
		}
	})
}
