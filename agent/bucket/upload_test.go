package bucket

import "testing"

func TestPartsOfExpectedSizeAreUniform(t *testing.T) {
	for _, c := range []struct{ expected, actual int64 }{{0, 70 << 30}, {20 << 30, 25 << 30}, {200 << 30, 240 << 30}, {3 << 40, 3 << 40}} {
		for part, sent := 0, int64(0); sent < c.actual; part++ {
			size := partSize(c.expected, part)
			if size != partSize(c.expected, 0) {
				t.Fatalf("%+v: part %d has another size", c, part)
			}
			sent += int64(size)
		}
	}
}

func TestUnexpectedTerabytesFitIntoParts(t *testing.T) {
	total := int64(0)
	for part := range maxParts {
		total += int64(partSize(0, part))
	}
	if total < 2<<40 {
		t.Errorf("the largest upload is %d GiB, want at least 2 TiB", total>>30)
	}
}
