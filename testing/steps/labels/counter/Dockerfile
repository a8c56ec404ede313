FROM python:3.11-slim-bookworm
COPY counter.py release /
CMD ["python", "/counter.py"]
