package transport

import (
	"bytes"
	"cmp"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"io"
	"net"
	"os"
	"strings"

	"bramah.example/bramah/internal/session"
)

// Check reads the credentials once, so that a wrong setting fails before any connection is tried.
func (d *Dialer) Check() error {
	if _, err := d.token(); err != nil || d.TLS == nil {
		return err
	}
	_, err := d.tlsConfig("")
	return err
}

func (d *Dialer) token() (string, error) {
	token := d.Token
	if d.TokenFile != "" {
		contents, err := readText(d.TokenFile)
		if err != nil {
			return "", fmt.Errorf("cannot read TokenFile: %w", err)
		}
		token = string(contents)
	} else if token == "" {
		return "", nil
	}
	token = strings.TrimSpace(token)
	if token == "" || len(token) > 1024 || strings.ContainsFunc(token, func(r rune) bool { return r < ' ' || r > '~' }) {
		return "", fmt.Errorf(`%s must contain 1 to 1,024 printable ASCII characters; use what "bramah token create" prints`,
			cmp.Or(d.TokenFile, "Token"))
	}
	return token, nil
}

// tlsConfig reads the files anew, so that each connection uses renewed certificates.
func (d *Dialer) tlsConfig(host string) (*tls.Config, error) {
	config := d.TLS.Clone()
	config.NextProtos, config.ServerName = []string{"h2"}, cmp.Or(d.ServerName, config.ServerName, host)
	if d.CAFile != "" {
		authorities, err := readText(d.CAFile)
		if err != nil {
			return nil, fmt.Errorf("cannot read CAFile: %w", err)
		}
		if config.RootCAs = x509.NewCertPool(); !config.RootCAs.AppendCertsFromPEM(authorities) {
			return nil, fmt.Errorf("CAFile %s contains no PEM certificate; use the cell's ca.pem", d.CAFile)
		}
	}
	if d.CertFile != "" {
		keyFile := cmp.Or(d.KeyFile, d.CertFile)
		certificate, err := loadKeyPair(d.CertFile, keyFile)
		if err != nil {
			return nil, fmt.Errorf("cannot load CertFile %s with the key in %s: %w", d.CertFile, keyFile, err)
		}
		// With Certificates, Go would withhold a certificate of the wrong authority, and connect anonymously.
		config.GetClientCertificate = func(*tls.CertificateRequestInfo) (*tls.Certificate, error) { return &certificate, nil }
	}
	return config, nil
}

func loadKeyPair(certFile, keyFile string) (tls.Certificate, error) {
	chain, chainErr := readText(certFile)
	key, keyErr := readText(keyFile)
	if err := cmp.Or(chainErr, keyErr); err != nil {
		return tls.Certificate{}, err
	}
	return tls.X509KeyPair(chain, key)
}

// readText drops the byte order marks of Windows editors. Go would silently skip the PEM block after one.
func readText(path string) ([]byte, error) {
	const maxBytes = 4 << 20
	file, err := os.Open(path)
	if err != nil {
		return nil, err
	}
	defer file.Close()
	text, err := io.ReadAll(io.LimitReader(file, maxBytes+1))
	if len(text) > maxBytes {
		return nil, fmt.Errorf("%s is larger than 4 MiB", path)
	}
	return bytes.ReplaceAll(text, []byte("\ufeff"), nil), err
}

// explainTLS adds advice to a TLS error. It returns nil for any other error.
func explainTLS(err error) error {
	var advice string
	var alert *net.OpError
	switch {
	case errors.As(err, new(x509.UnknownAuthorityError)):
		advice = "set CAFile to the ca.pem of this cell"
	case errors.As(err, new(x509.HostnameError)):
		advice = "connect to a name in the certificate, or set ServerName"
	case errors.As(err, new(*tls.CertificateVerificationError)):
		advice = "renew the replica's certificate, or correct the clock"
	case errors.As(err, new(tls.RecordHeaderError)):
		advice = "the replica does not speak TLS, so connect without https:// and the TLS settings"
	case errors.As(err, &alert) && alert.Op == "remote error":
		advice = "the replica refused this client, so check that CertFile is current and signed by the cell's authority"
	default:
		return nil
	}
	return fmt.Errorf("%w: %w; %s", session.ErrTLS, err, advice)
}
