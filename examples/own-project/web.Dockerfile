FROM python:3.11-slim-bookworm
WORKDIR /app
COPY requirements.txt .
RUN pip install -r requirements.txt
COPY web.py notes.proto ./
HEALTHCHECK --interval=2s --start-period=30s --retries=2 \
    CMD ["python", "-Sc", "import http.client as h; c = h.HTTPConnection('127.0.0.1:8000'); c.request('GET', '/healthz'); assert c.getresponse().status == 200"]
CMD ["python", "web.py"]
