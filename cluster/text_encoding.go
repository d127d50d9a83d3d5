package cluster

import (
	"bytes"
	"encoding/binary"
	"fmt"
	"unicode/utf16"
	"unicode/utf8"
)

// Text is what a file says that was saved as text, in UTF-8 and with "\n" after each line, whichever system wrote it: a byte-order mark
// goes, UTF-16 with one is decoded, and the line ends of Windows and of old Macs become those of tasks' machines. A text that needs
// none of it is returned as it is. The error is a *TextError; files in older encodings do not say which, and are refused.
func Text(raw []byte) ([]byte, error) {
	text, err := DecodeText(raw)
	if err != nil || bytes.IndexByte(text, '\r') < 0 {
		return text, err
	}
	text = bytes.ReplaceAll(text, []byte("\r\n"), []byte("\n"))
	return bytes.ReplaceAll(text, []byte("\r"), []byte("\n")), nil
}

// DecodeText is Text with the file's own line ends.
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

// fromUTF16 is a text in UTF-8, in which what is no UTF-16 is no UTF-8 either.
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

// TextError says where a file is no text that can be read.
type TextError struct {
	Line, Column int // counted from 1, columns in characters
	Cause        string
}

func (e *TextError) Error() string {
	return fmt.Sprintf("line %d, column %d: %s", e.Line, e.Column, e.Cause)
}
