"""Administers a bucket of a store for tests.

Usage: bucket.py COMMAND ENDPOINT BUCKET
  create   creates the bucket
  lock     creates it with Object Lock and a default retention
  writer   prints credentials with only the documented rights below the prefix `in`, as variables
  uploads  prints the keys of unfinished uploads
"""

import json
import sys

import boto3


def client(endpoint, service="s3"):
    key = {"aws_access_key_id": "test", "aws_secret_access_key": "test-secret"}
    return boto3.client(service, "us-east-1", endpoint_url=endpoint, **key)


def main(command, endpoint, bucket):
    s3 = client(endpoint)
    if command == "create":
        s3.create_bucket(Bucket=bucket)
    elif command == "lock":
        s3.create_bucket(Bucket=bucket, ObjectLockEnabledForBucket=True)
        lock = {"ObjectLockEnabled": "Enabled", "Rule": {"DefaultRetention": {"Mode": "COMPLIANCE", "Days": 1}}}
        s3.put_object_lock_configuration(Bucket=bucket, ObjectLockConfiguration=lock)
    elif command == "writer":
        rights = ["s3:PutObject", "s3:AbortMultipartUpload"]
        statement = {"Effect": "Allow", "Action": rights, "Resource": f"arn:aws:s3:::{bucket}/in/*"}
        policy = json.dumps({"Version": "2012-10-17", "Statement": [statement]})
        role = {"RoleArn": "arn:aws:iam::0:role/writer", "RoleSessionName": "writer", "Policy": policy}
        key = client(endpoint, "sts").assume_role(**role)["Credentials"]
        print(f"AWS_ACCESS_KEY_ID={key['AccessKeyId']} AWS_SECRET_ACCESS_KEY={key['SecretAccessKey']}", end=" ")
        print(f"AWS_SESSION_TOKEN={key['SessionToken']}", end="")
    else:
        for upload in s3.list_multipart_uploads(Bucket=bucket).get("Uploads", []):
            print(upload["Key"])


if __name__ == "__main__":
    main(*sys.argv[1:])
