curl -s -m 10 -o /dev/null -w '%{http_code}' -X PUT --aws-sigv4 aws:amz:us-east-1:s3 -u K:open-sesame \
  -H "x-amz-content-sha256: $(sha256sum </dev/null | cut -c1-64)" http://10.77.0.1:8333/shop
