package main

import (
	"bytes"
	"context"
	"io"
	"net/http"
	"net/url"

	"github.com/minio/minio-go/v7"
	"github.com/minio/minio-go/v7/pkg/credentials"
)

type minioClient struct {
	sdk    *minio.Client
	bucket string
}

func connectMinIO(j job) client {
	endpoint := must(url.Parse(j.Endpoint))
	options := minio.Options{Creds: credentials.NewEnvAWS(), Secure: endpoint.Scheme == "https", Region: region}
	return minioClient{must(minio.New(endpoint.Host, &options)), j.Bucket}
}

func (c minioClient) put(r request, body []byte) error {
	options := minio.PutObjectOptions{ContentType: r.ContentType, UserMetadata: r.Metadata}
	_, err := c.sdk.PutObject(context.Background(), c.bucket, r.Key, bytes.NewReader(body), int64(len(body)), options)
	return err
}

func (c minioClient) get(r request) (io.ReadCloser, error) {
	var options minio.GetObjectOptions
	if r.Range != "" {
		options.Set("Range", r.Range)
	}
	return c.sdk.GetObject(context.Background(), c.bucket, r.Key, options)
}

func (c minioClient) head(r request) (int64, error) {
	info, err := c.sdk.StatObject(context.Background(), c.bucket, r.Key, minio.StatObjectOptions{})
	if minio.ToErrorResponse(err).StatusCode == http.StatusNotFound {
		return 0, errNotFound
	}
	return info.Size, err
}

func (c minioClient) remove(r request) error {
	return c.sdk.RemoveObject(context.Background(), c.bucket, r.Key, minio.RemoveObjectOptions{})
}
