package cluster

import (
	"encoding/binary"
	"errors"
	"strings"
	"testing"
	"unicode/utf16"
	"unicode/utf8"
)

// encodeUTF16 encodes text as a PowerShell redirect or old Notepad saves it.
func encodeUTF16(text string, order binary.AppendByteOrder) []byte {
	raw := order.AppendUint16(nil, 0xfeff)
	for _, unit := range utf16.Encode([]rune(text)) {
		raw = order.AppendUint16(raw, unit)
	}
	return raw
}

func TestText(t *testing.T) {
	const plain = "a = \"é 🎨\"\n\nb = \"\\r\\n\"\n"
	windows := strings.ReplaceAll(plain, "\n", "\r\n")
	for name, raw := range map[string][]byte{
		"plain text":                               []byte(plain),
		"a byte-order mark":                        []byte("\xef\xbb\xbf" + plain),
		"UTF-16, little end first":                 encodeUTF16(plain, binary.LittleEndian),
		"UTF-16, big end first":                    encodeUTF16(windows, binary.BigEndian),
		"CRLF line endings":                        []byte(windows),
		"CR line endings":                          []byte(strings.ReplaceAll(plain, "\n", "\r")),
		"mixed line endings":                       []byte(strings.Replace(plain, "\n", "\r\n", 1)),
		"a byte-order mark and other line endings": []byte("\xef\xbb\xbf" + windows),
	} {
		if text, err := Text(raw); err != nil || string(text) != plain {
			t.Errorf("%s: have %q, %v; want %q", name, text, err, plain)
		}
	}
	if text, err := DecodeText([]byte("\xef\xbb\xbfa\r\n")); err != nil || string(text) != "a\r\n" {
		t.Errorf("DecodeText = %q, %v; want the CRLF kept", text, err)
	}
}

func TestTextRejectsInvalidEncoding(t *testing.T) {
	for raw, want := range map[string]string{
		"a\r\nb = caf\xe9\r\n":  "line 2, column 8: byte 0xe9 is not valid UTF-8: the file uses a legacy encoding, such as Windows-1252 (ANSI) or Latin-1; save it as UTF-8",
		"é\xff":                 "line 1, column 2: byte 0xff is not valid UTF-8: the file uses a legacy encoding, such as Windows-1252 (ANSI) or Latin-1; save it as UTF-8",
		"\xff\xfea\x00b":        "line 1, column 2: " + brokenUTF16,
		"\xff\xfe\x00\xd8a\x00": "line 1, column 1: " + brokenUTF16,
	} {
		_, err := Text([]byte(raw))
		if broken, ok := errors.AsType[*TextError](err); !ok || broken.Error() != want {
			t.Errorf("%q: want %s, have %v", raw, want, err)
		}
	}
}

func FuzzText(f *testing.F) {
	f.Add([]byte("a\r\n\r\rb\n"))
	f.Add(encodeUTF16("é🎨\r\n", binary.LittleEndian))
	f.Add([]byte("\xfe\xff\xd8\x00"))
	f.Fuzz(func(t *testing.T, raw []byte) {
		text, err := Text(raw)
		if err != nil {
			if broken, ok := errors.AsType[*TextError](err); !ok || broken.Line < 1 || broken.Column < 1 {
				t.Errorf("%q: %v, want a TextError with a position", raw, err)
			}
			return
		}
		if !utf8.Valid(text) || strings.Contains(string(text), "\r") {
			t.Errorf("%q becomes %q, want valid UTF-8 without CR", raw, text)
		}
		if again, err := Text(encodeUTF16(string(text), binary.BigEndian)); err != nil || string(again) != string(text) {
			t.Errorf("%q in UTF-16 is read as %q, %v", text, again, err)
		}
	})
}
