package atomicfile

import (
	"encoding/json"
	"os"
)

// WriteJSON is like Write, with the JSON encoding of value as the content.
func WriteJSON(path string, value any, d Durability) error {
	data, err := json.Marshal(value)
	if err != nil {
		return err
	}
	return Write(path, data, d)
}

// WriteJSONConcurrent is like WriteConcurrent, with the JSON encoding of value as the content.
func WriteJSONConcurrent(path string, value any, d Durability) error {
	data, err := json.Marshal(value)
	if err != nil {
		return err
	}
	return WriteConcurrent(path, data, d)
}

// ReadJSON decodes a JSON file into value. It does not wrap errors, so [os.IsNotExist] recognizes a
// missing file, which leaves value unchanged.
func ReadJSON(path string, value any) error {
	data, err := os.ReadFile(path)
	if err != nil {
		return err
	}
	return json.Unmarshal(data, value)
}
