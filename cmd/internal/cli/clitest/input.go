package clitest

import (
	"encoding/binary"
	"io"
	"strings"
	"unicode/utf16"
)

// AsPowerShell encodes text like a PowerShell redirection: UTF-16 with CRLF line endings.
func AsPowerShell(text string) string {
	raw := []byte("\xff\xfe")
	for _, unit := range utf16.Encode([]rune(strings.ReplaceAll(text, "\n", "\r\n"))) {
		raw = binary.LittleEndian.AppendUint16(raw, unit)
	}
	return string(raw)
}

// NotifyingReader calls OnRead before each Read.
type NotifyingReader struct {
	io.Reader
	OnRead func()
}

// Read implements [io.Reader].
func (r *NotifyingReader) Read(p []byte) (int, error) {
	r.OnRead()
	return r.Reader.Read(p)
}
