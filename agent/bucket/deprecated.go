package bucket

import (
	"encoding/xml"
	"net/url"
	"strings"
)

// ReadList parses one page of a listing with URL-encoded names. next is "" on the last page.
//
// Deprecated: Use [Listing], which reports errors.
func ReadList(text string) (names []string, next string) {
	decoder := xml.NewDecoder(strings.NewReader(text))
	for {
		token, err := decoder.Token()
		if err != nil {
			return names, next
		}
		var value string
		start, _ := token.(xml.StartElement)
		switch {
		case start.Name.Local == "Key" && decoder.DecodeElement(&value, &start) == nil:
			if name, err := url.QueryUnescape(value); err == nil {
				names = append(names, name)
			}
		case start.Name.Local == "NextContinuationToken" && decoder.DecodeElement(&value, &start) == nil:
			next = value
		}
	}
}
