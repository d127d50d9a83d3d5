package config

import (
	"runtime"
	"strings"
	"testing"
)

func TestJSONSurrogatePairs(t *testing.T) {
	root, err := parseConfig("a.json", []byte(`{"name": "\ud83d\uDE00 \u00e9\u00e8"}`))
	if err != nil || root.items[0].value.text != "😀 éè" {
		t.Errorf("got %+v, %v; want \"😀 éè\"", root, err)
	}
	if _, err := parseConfig("a.json", []byte(`{"name": "\ud83d\u0041"}`)); err == nil {
		t.Error("an unpaired surrogate was accepted")
	}
}

func TestTooManyTokensAreRejectedBeforeScanning(t *testing.T) {
	_, err := parseConfig("a.hcl", []byte("a = "+strings.Repeat("[", maxConfigSymbols)))
	if err == nil || !strings.Contains(err.Error(), "exceeds the limit of 250000") {
		t.Error(err)
	}
}

func TestDottedKeysAreNotCopiedForEachPart(t *testing.T) {
	text := []byte("a" + strings.Repeat(".abcdefghijk", 10_000) + " = 1")
	var before, after runtime.MemStats
	runtime.ReadMemStats(&before)
	_, err := parseConfig("a.hcl", text)
	runtime.ReadMemStats(&after)
	if allocated := (after.TotalAlloc - before.TotalAlloc) >> 20; err != nil || allocated > 100 {
		t.Errorf("allocated %d MB, %v; want at most 100 MB", allocated, err)
	}
}
