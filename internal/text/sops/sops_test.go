package sops

import (
	"strings"
	"testing"
)

const ciphertext = "ENC[AES256_GCM,data:p673w+==,iv:YY/aBc=,tag:UQ==,type:str]"

// files says whether each is encrypted. "@" stands for a value.
var files = map[string]bool{
	"PASSWORD=@\nsops_age__list_0__map_recipient=age1x\nsops_mac=@\nsops_version=3.9.0\n":                       true,
	"password: @\nsops:\n    age:\n        - enc: |\n            x\n\n    mac: @\n    version: 3.9.0\n":         true,
	"password: @\r\nsops:\r\n  mac: '@'\r\n":                                                                    true,
	"\ufeff{\n\t\"password\": \"@\",\n\t\"sops\": {\n\t\t\"age\": [{}],\n\t\t\"mac\": \"@\"\n\t}\n}":            true,
	"[db]\npassword = @\n\n[sops]\nversion = 3.9.0\nmac     = @\n":                                              true,
	"{\n\t\"data\": \"ENC[AES256_GCM,data:AAAAthe+start+of+a+large+binary+file":                                 true,
	"sops:\n  enabled: true\nnetwork:\n  mac: @\n":                                                              false,
	"kind: ConfigMap\ndata:\n  file: |\n    sops:\n      mac: @\n":                                              false,
	"# Values look like @ after `sops encrypt`.\n":                                                              false,
	"sops_mac=ENC[AES256_GCM,data:...]\n":                                                                       false,
	"{\"sops\": {\"mac\": \"00:11:22:33:44:55\"}, \"note\": \"ENC[AES256_GCM,data:\"}":                          false,
	"creation_rules:\n  - age: age1x\n":                                                                         false,
	"password=ENC(jasypt)\npuppet: ENC[PKCS7,MIIBeQYJKoZIhvcNAQcDoIIBajCCAWYCAQAx]\n[sops]\n[other]\nmac = @\n": false,
}

func TestIsFile(t *testing.T) {
	for text, want := range files {
		if got := IsFile([]byte(strings.ReplaceAll(text, "@", ciphertext))); got != want {
			t.Errorf("IsFile(%q) = %t, want %t", text, got, want)
		}
	}
}

func TestValues(t *testing.T) {
	for text, want := range map[string][2]bool{
		ciphertext:                           {true, true},
		ciphertext + "\n":                    {true, true},
		"postgres://u:" + ciphertext + "@db": {false, true},
		"see\n" + ciphertext:                 {false, false},
		"ENC[AES256_GCM,data:...]":           {false, false},
		"":                                   {false, false},
	} {
		if got := [2]bool{IsValue(text), InValue(text)}; got != want {
			t.Errorf("IsValue and InValue of %q = %t, want %t", text, got, want)
		}
	}
}

func FuzzDetection(f *testing.F) {
	for text := range files {
		f.Add(strings.ReplaceAll(text, "@", ciphertext))
	}
	f.Fuzz(func(t *testing.T, text string) {
		if (IsFile([]byte(text)) || InValue(text)) && !strings.Contains(text, marker) || IsValue(text) && !InValue(text) {
			t.Errorf("%q is detected inconsistently", text)
		}
	})
}
