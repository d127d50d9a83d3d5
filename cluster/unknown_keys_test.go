package cluster

import (
	"fmt"
	"testing"
)

func TestDecodeJSONListsUnknownKeys(t *testing.T) {
	for text, want := range map[string]string{
		`{"name": "a", "Extra": {"any": 1}, "Meta": {"free": "form"}, "absent": null}`: `[] <nil>`,
		`{"Limits": [{"region_limit": {"cpu": 1}}]}`:                                   `[unknown key "Limits[0].region_limit"; did you mean "RegionLimit"?] <nil>`,
		`{"QuotaSpec": false, "Hidden": 1}`:                                            `[unknown key "Hidden" unknown key "QuotaSpec"] <nil>`,
		`{"Meta": {"a": 1}}`:                                                           `[] Meta.a: expected a string, got a JSON number`,
		`{"Limits": [{"RegionLimit": {"CPU": "1"}}]}`:                                  `[] Limits.RegionLimit.CPU: expected an integer, got a JSON string`,
		`[]`: `[] the document: expected an object, got a JSON array`,
	} {
		var into struct {
			QuotaSpec
			Meta   map[string]string
			Extra  any
			Hidden int `json:"-"`
		}
		unknown, err := DecodeJSON([]byte(text), &into)
		if got := fmt.Sprint(unknown, err); got != want {
			t.Errorf("%s:\n got %s\nwant %s", text, got, want)
		}
	}
}
