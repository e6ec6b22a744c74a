package bramahtest

import (
	"context"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"
)

// Closed gives the cell the permissions of one from "bramah init". [Cell.Config] and [Cell.Client] are then those of
// its administrator, and [Cell.Grant] admits the application.
func Closed() Option { return func(s *settings) { s.closed = true } }

func (c *Cell) appointAdministrator() error {
	if _, err := c.command("token", "key", c.keyFile()); err != nil {
		return err
	}
	token, err := c.command("token", "create", "admin", "--key-file", c.keyFile())
	if err != nil {
		return err
	}
	c.template.TokenFile = c.tokenFile("admin")
	c.flags = append(slices.Clip(c.flags), "--token-key-file", c.keyFile(), "--bootstrap-admin=admin", "--require-identity")
	return os.WriteFile(c.template.TokenFile, token, 0o600)
}

// Grant runs "bramah acl grant" with flags such as "--directory=/shop" in a closed cell. It returns the file with the
// principal's token, for [bramah.Config.TokenFile], and replaces a token that has expired.
func (c *Cell) Grant(t testing.TB, principal string, flags ...string) string {
	t.Helper()
	file := c.tokenFile(principal)
	c.administer(t, append([]string{"acl", "grant", principal, "--key-file", c.keyFile(), "--out", file}, flags...)...)
	return file
}

// ExpireToken makes a closed cell refuse the tokens of a principal, as it does after their expiry, until the next Grant.
func (c *Cell) ExpireToken(t testing.TB, principal string) {
	t.Helper()
	c.administer(t, "token", "revoke", "--principal", principal)
}

func (c *Cell) keyFile() string { return filepath.Join(c.folder, "cell.key") }

func (c *Cell) tokenFile(principal string) string {
	return filepath.Join(c.folder, strings.ReplaceAll(principal, "/", "_")+".token")
}

func (c *Cell) administer(t testing.TB, args ...string) {
	t.Helper()
	if !c.closed {
		t.Fatal("bramahtest: only a cell with the option Closed has grants and tokens")
	}
	args = append(args, "--addresses", strings.Join(c.Addresses(), ","), "--token-file", c.template.TokenFile, "--timeout=60s")
	if c.template.CAFile != "" {
		args = append(args, "--ca-file", c.template.CAFile)
	}
	_, err := c.command(args...)
	check(t, err)
}

func (c *Cell) command(args ...string) ([]byte, error) {
	program, err := Program()
	if err != nil {
		return nil, err
	}
	ctx, cancel := context.WithTimeout(context.Background(), 2*patience)
	defer cancel()
	var messages strings.Builder
	cmd := exec.CommandContext(ctx, program, args...)
	cmd.Env, cmd.Stderr = environment(), &messages
	output, err := cmd.Output()
	if err != nil {
		return nil, fmt.Errorf("bramahtest: bramah %s: %w: %s", strings.Join(args, " "), err, &messages)
	}
	return output, nil
}
