package cluster

import (
	"bytes"
	"encoding/binary"
	"fmt"
	"unicode/utf16"
	"unicode/utf8"
)

// Text converts a text file to UTF-8 with "\n" line endings. It removes a byte order mark, decodes
// UTF-16 that has one, and converts Windows and old Mac line endings. Input that needs no
// conversion is returned as is. Legacy encodings cannot be identified, and are refused with a
// *TextError.
func Text(raw []byte) ([]byte, error) {
	text, err := DecodeText(raw)
	if err != nil || bytes.IndexByte(text, '\r') < 0 {
		return text, err
	}
	text = bytes.ReplaceAll(text, []byte("\r\n"), []byte("\n"))
	return bytes.ReplaceAll(text, []byte("\r"), []byte("\n")), nil
}

// DecodeText is like Text but keeps the line endings.
func DecodeText(raw []byte) ([]byte, error) {
	text, cause := raw, ""
	switch {
	case bytes.HasPrefix(raw, []byte("\xef\xbb\xbf")):
		text = raw[3:]
	case bytes.HasPrefix(raw, []byte("\xff\xfe")):
		text, cause = fromUTF16(raw[2:], binary.LittleEndian), brokenUTF16
	case bytes.HasPrefix(raw, []byte("\xfe\xff")):
		text, cause = fromUTF16(raw[2:], binary.BigEndian), brokenUTF16
	}
	if utf8.Valid(text) {
		return text, nil
	}
	at := 0
	for {
		r, size := utf8.DecodeRune(text[at:])
		if r == utf8.RuneError && size == 1 {
			break
		}
		at += size
	}
	if cause == "" {
		cause = fmt.Sprintf("byte 0x%02x is not valid UTF-8: the file uses a legacy encoding, such as Windows-1252 (ANSI) or Latin-1; save it as UTF-8", text[at])
	}
	before := text[:at]
	return nil, &TextError{1 + bytes.Count(before, []byte("\n")), 1 + utf8.RuneCount(before[bytes.LastIndexByte(before, '\n')+1:]), cause}
}

const brokenUTF16 = "invalid UTF-16: the file is corrupt or truncated; save it as UTF-8"

// fromUTF16 converts UTF-16 to UTF-8. Invalid input produces invalid UTF-8.
func fromUTF16(raw []byte, order binary.ByteOrder) []byte {
	text := make([]byte, 0, len(raw))
	for i := 0; i+1 < len(raw); i += 2 {
		r := rune(order.Uint16(raw[i:]))
		if utf16.IsSurrogate(r) {
			second := rune(0)
			if i+3 < len(raw) {
				second = rune(order.Uint16(raw[i+2:]))
			}
			if r = utf16.DecodeRune(r, second); r == utf8.RuneError {
				return append(text, 0xff)
			}
			i += 2
		}
		text = utf8.AppendRune(text, r)
	}
	if len(raw)%2 != 0 {
		text = append(text, 0xff)
	}
	return text
}

// TextError is an encoding error at a position in a file.
type TextError struct {
	Line, Column int // from 1; columns count characters
	Cause        string
}

func (e *TextError) Error() string {
	return fmt.Sprintf("line %d, column %d: %s", e.Line, e.Column, e.Cause)
}
