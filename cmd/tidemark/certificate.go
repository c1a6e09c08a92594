package main

import (
	"context"
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"crypto/x509/pkix"
	"encoding/pem"
	"io"
	"net"
	"slices"
	"time"

	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/client-go/kubernetes"
	"k8s.io/client-go/util/keyutil"
)

// certificateAge is how long a certificate is valid. It is the same as for the certificates that Helm generates for the chart.
const certificateAge = 10 * 365 * 24 * time.Hour

// certificateCmd is `tidemark certificate`, which keeps the server's TLS certificate in a Secret. A Job of the Helm chart runs it where
// Helm cannot keep a certificate from one release to the next, as under Argo CD.
type certificateCmd struct {
	Secret     string   `arg:"" help:"Name of the Secret."`
	Hosts      []string `arg:"" name:"host" help:"Names and IP addresses of the server."`
	Namespace  string   `short:"n" required:"" env:"-" config:"-" help:"Namespace of the Secret."`
	Kubeconfig string   `type:"path" placeholder:"FILE" help:"Kubeconfig file. By default that of kubectl, or the pod's service account."`
}

// Run creates the Secret, or replaces its certificate if that is not valid for all hosts.
func (c *certificateCmd) Run(ctx context.Context, stdout io.Writer) error {
	config, err := loadKubeconfig(c.Kubeconfig, "")
	if err != nil {
		return err
	}
	client, err := kubernetes.NewForConfig(config)
	if err != nil {
		return err
	}
	secrets := client.CoreV1().Secrets(c.Namespace)
	secret, err := secrets.Get(ctx, c.Secret, metav1.GetOptions{})
	isNew := apierrors.IsNotFound(err)
	switch {
	case isNew:
		secret = &corev1.Secret{ObjectMeta: metav1.ObjectMeta{Name: c.Secret}, Type: corev1.SecretTypeTLS}
	case err != nil:
		return err
	case c.isServedBy(secret):
		printLine(stdout, "The Secret %s keeps its certificate.", c.Secret)
		return nil
	}
	if secret.Data, err = c.generate(secret.Data["ca.crt"], secret.Data["ca.key"]); err != nil {
		return err
	}
	if isNew {
		_, err = secrets.Create(ctx, secret, metav1.CreateOptions{})
	} else {
		_, err = secrets.Update(ctx, secret, metav1.UpdateOptions{})
	}
	if err == nil {
		printLine(stdout, "The Secret %s has a new certificate.", c.Secret)
	}
	return err
}

// isServedBy reports whether a Secret has a certificate for all hosts.
func (c *certificateCmd) isServedBy(secret *corev1.Secret) bool {
	pair, err := tls.X509KeyPair(secret.Data[corev1.TLSCertKey], secret.Data[corev1.TLSPrivateKeyKey])
	return err == nil && !slices.ContainsFunc(c.Hosts, func(host string) bool { return pair.Leaf.VerifyHostname(host) != nil })
}

// generate returns the data of a Secret with a new certificate, under the same keys as when Helm generates it. If the Secret already has a
// CA, that CA signs the certificate, because clients in other clusters have been configured to trust it.
func (c *certificateCmd) generate(caCert, caKey []byte) (data map[string][]byte, err error) {
	if len(caKey) == 0 {
		template := &x509.Certificate{Subject: pkix.Name{CommonName: "Tidemark CA"}, IsCA: true, KeyUsage: x509.KeyUsageCertSign}
		if caCert, caKey, err = issueCertificate(template, nil); err != nil {
			return nil, err
		}
	}
	ca, err := tls.X509KeyPair(caCert, caKey)
	if err != nil {
		return nil, err
	}
	template := &x509.Certificate{
		Subject: pkix.Name{CommonName: "Tidemark"}, KeyUsage: x509.KeyUsageDigitalSignature, ExtKeyUsage: []x509.ExtKeyUsage{x509.ExtKeyUsageServerAuth},
	}
	for _, host := range c.Hosts {
		if ip := net.ParseIP(host); ip != nil {
			template.IPAddresses = append(template.IPAddresses, ip)
		} else {
			template.DNSNames = append(template.DNSNames, host)
		}
	}
	leaf, key, err := issueCertificate(template, &ca)
	// The CA is appended to the certificate, so that replicas of the server still trust each other while only one has loaded the new
	// certificate.
	return map[string][]byte{corev1.TLSCertKey: append(leaf, caCert...), corev1.TLSPrivateKeyKey: key, "ca.crt": caCert, "ca.key": caKey}, err
}

// issueCertificate returns a certificate and its new key in PEM format. Without a CA, it signs itself.
func issueCertificate(template *x509.Certificate, ca *tls.Certificate) (certificate, key []byte, err error) {
	private, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	if err != nil {
		return nil, nil, err
	}
	if ca == nil {
		ca = &tls.Certificate{Leaf: template, PrivateKey: private}
	}
	template.NotBefore, template.NotAfter = time.Now().Add(-time.Hour), time.Now().Add(certificateAge) // Another node's clock may be behind.
	template.BasicConstraintsValid = true
	signed, err := x509.CreateCertificate(rand.Reader, template, ca.Leaf, private.Public(), ca.PrivateKey)
	if err != nil {
		return nil, nil, err
	}
	key, err = keyutil.MarshalPrivateKeyToPEM(private)
	return pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: signed}), key, err
}
