// This file implements the HCL functions bcrypt and rsadecrypt.

package jobspec

import (
	"crypto/rsa"
	"crypto/x509"
	"encoding/base64"
	"encoding/pem"
	"errors"
	"fmt"

	"github.com/zclconf/go-cty/cty"
	"github.com/zclconf/go-cty/cty/function"
	"golang.org/x/crypto/bcrypt"
)

const (
	// maxBcryptCost limits one hash to about a second.
	maxBcryptCost = 14
	// maxPrivateKey limits a private key's size in bytes. Keys above 8192 bits are slow to
	// validate.
	maxPrivateKey = 8 << 10
	// decryptCost is the budget charged for parsing and using a private key.
	decryptCost = 256 << 10
)

// bcrypt returns the function bcrypt(text, [cost]). Its salt is random, so every parse yields a
// different job.
func (p *parser) bcrypt() function.Function {
	if p.config.Random == nil {
		return failingFunc("bcrypt is not supported here: the same file must always produce the same job")
	}
	return function.New(&function.Spec{
		Params:   []function.Parameter{{Name: "text", Type: cty.String}},
		VarParam: &function.Parameter{Name: "cost", Type: cty.Number},
		Type:     function.StaticReturnType(cty.String),
		Impl: func(args []cty.Value, _ cty.Type) (cty.Value, error) {
			cost := bcrypt.DefaultCost
			if len(args) > 2 {
				return cty.NilVal, errors.New("bcrypt takes a string and a cost")
			}
			if len(args) == 2 {
				number, _ := args[1].AsBigFloat().Int64()
				if number < int64(bcrypt.MinCost) || number > maxBcryptCost || !args[1].AsBigFloat().IsInt() {
					return cty.NilVal, fmt.Errorf("the cost must be an integer from %d to %d", bcrypt.MinCost, maxBcryptCost)
				}
				cost = int(number)
			}
			if err := p.spend(400 << cost); err != nil {
				return cty.NilVal, err
			}
			hash, err := bcrypt.GenerateFromPassword([]byte(args[0].AsString()), cost)
			return cty.StringVal(string(hash)), err
		},
	})
}

// rsaDecrypt returns the function rsadecrypt(ciphertext, key), for base64 ciphertext and a PEM
// private key.
func (p *parser) rsaDecrypt() function.Function {
	return function.New(&function.Spec{
		Params: []function.Parameter{{Name: "ciphertext", Type: cty.String}, {Name: "privatekey", Type: cty.String}},
		Type:   function.StaticReturnType(cty.String),
		Impl: func(args []cty.Value, _ cty.Type) (cty.Value, error) {
			if err := p.spend(decryptCost); err != nil {
				return cty.NilVal, err
			}
			ciphertext, err := base64.StdEncoding.DecodeString(args[0].AsString())
			if err != nil {
				return cty.NilVal, errors.New("the ciphertext is not base64")
			}
			key, err := parseRSAKey(args[1].AsString())
			if err != nil {
				return cty.NilVal, err
			}
			//lint:ignore SA1019 rsadecrypt requires PKCS #1 v1.5, and cannot be queried repeatedly as an oracle
			text, err := rsa.DecryptPKCS1v15(nil, key, ciphertext)
			if err != nil {
				return cty.NilVal, errors.New("the ciphertext was not encrypted with this key")
			}
			return cty.StringVal(string(text)), nil
		},
	})
}

// parseRSAKey parses an RSA private key. Errors never include the input.
func parseRSAKey(text string) (*rsa.PrivateKey, error) {
	block, _ := pem.Decode([]byte(text))
	if block == nil || len(text) > maxPrivateKey {
		return nil, fmt.Errorf("the private key must be PEM of at most %d bytes", maxPrivateKey)
	}
	if key, err := x509.ParsePKCS1PrivateKey(block.Bytes); err == nil {
		return key, nil
	}
	parsed, err := x509.ParsePKCS8PrivateKey(block.Bytes)
	if key, ok := parsed.(*rsa.PrivateKey); ok && err == nil {
		return key, nil
	}
	return nil, errors.New("the private key must be an unencrypted RSA key in PKCS #1 or PKCS #8 format")
}
