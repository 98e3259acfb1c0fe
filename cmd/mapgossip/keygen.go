package main

import (
	"context"
	"crypto/rand"
	"encoding/base64"
	"fmt"
)

func keygenCommand() command {
	return command{name: "keygen", run: runKeygen}
}

const generatedKeyBytes = 32

// runKeygen prints a new key, as a line of a keyring.
func runKeygen(_ context.Context, c *call) error {
	key := make([]byte, generatedKeyBytes)
	rand.Read(key) // cannot fail: crypto/rand would end the process
	_, err := fmt.Fprintln(c.stdout, base64.StdEncoding.EncodeToString(key))
	return err
}
