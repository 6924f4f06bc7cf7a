package main

import (
	"bytes"
	"context"
	"errors"
	"io"

	"github.com/aws/aws-sdk-go-v2/config"
	"github.com/aws/aws-sdk-go-v2/service/s3"
	"github.com/aws/aws-sdk-go-v2/service/s3/types"
)

type awsClient struct {
	sdk    *s3.Client
	bucket *string
}

func connectAWS(j job) client {
	defaults := must(config.LoadDefaultConfig(context.Background(), config.WithRegion(region)))
	return awsClient{s3.NewFromConfig(defaults, func(options *s3.Options) {
		options.BaseEndpoint = &j.Endpoint
		options.UsePathStyle = true
		options.DisableLogOutputChecksumValidationSkipped = true
	}), &j.Bucket}
}

func (c awsClient) put(r request, body []byte) error {
	_, err := c.sdk.PutObject(context.Background(), &s3.PutObjectInput{
		Bucket: c.bucket, Key: &r.Key, Body: bytes.NewReader(body), ContentType: &r.ContentType, Metadata: r.Metadata,
	})
	return err
}

func (c awsClient) get(r request) (io.ReadCloser, error) {
	input := s3.GetObjectInput{Bucket: c.bucket, Key: &r.Key}
	if r.Range != "" {
		input.Range = &r.Range
	}
	output, err := c.sdk.GetObject(context.Background(), &input)
	if err != nil {
		return nil, err
	}
	return output.Body, nil
}

func (c awsClient) head(r request) (int64, error) {
	output, err := c.sdk.HeadObject(context.Background(), &s3.HeadObjectInput{Bucket: c.bucket, Key: &r.Key})
	if errors.As(err, new(*types.NotFound)) {
		return 0, errNotFound
	}
	if err != nil {
		return 0, err
	}
	return *output.ContentLength, nil
}

func (c awsClient) remove(r request) error {
	_, err := c.sdk.DeleteObject(context.Background(), &s3.DeleteObjectInput{Bucket: c.bucket, Key: &r.Key})
	return err
}
