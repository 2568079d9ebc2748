"""A Django project for production: gunicorn shop:application"""
from django.conf import settings
from django.core.wsgi import get_wsgi_application
from django.http import HttpResponse, JsonResponse
from django.middleware.csrf import get_token
from django.urls import path
from django.views.decorators.cache import cache_control
from django.views.decorators.csrf import csrf_exempt

settings.configure(
    ROOT_URLCONF=__name__,
    SECRET_KEY="only for this test",
    ALLOWED_HOSTS=["shop.example.com"],
    MIDDLEWARE=[
        "django.middleware.security.SecurityMiddleware",
        "django.middleware.common.CommonMiddleware",
        "django.middleware.csrf.CsrfViewMiddleware",
    ],
    SECURE_SSL_REDIRECT=True,
    CSRF_COOKIE_SECURE=True,
    SECURE_PROXY_SSL_HEADER=("HTTP_X_FORWARDED_PROTO", "https"),  # the proxy setting
)


@csrf_exempt
def visitor(request):
    return JsonResponse({
        "url": request.build_absolute_uri(),
        "client": request.META.get("HTTP_X_FORWARDED_FOR"),
        "body": request.body.decode(),
    })


def order(request):
    if request.method == "POST":
        return HttpResponse("ordered " + request.POST["item"])
    return HttpResponse(get_token(request))


@cache_control(max_age=0, s_maxage=3600)
def news(request):
    return HttpResponse("news")


urlpatterns = [path("", visitor), path("order", order), path("news", news)]
application = get_wsgi_application()
